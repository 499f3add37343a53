package sched

import (
	"cmp"
	"slices"
)

// supply is the cold nodes during one pass: which of them a job may count on, within the maximum of each pool.
type supply struct {
	idx      *index
	timeline *timeline
	// held has the cold nodes that jobs of this pass wait for. Those that are powered down are being requested.
	held bitset
	// starting has the starting nodes in the order of their requests, less some that are held. startingFor has them by
	// the job for which they were requested.
	starting    []int
	startingFor map[JobID][]int
	// ignoresIdle makes idle machines not count against the maximum.
	ignoresIdle bool
}

// newSupply returns nil if there are no cold nodes.
func newSupply(x *index, t *timeline) *supply {
	if x.nodePools == nil || x.cold.count() == 0 {
		return nil
	}
	su := &supply{idx: x, timeline: t, held: newBitset(len(x.nodes)), startingFor: map[JobID][]int{}}
	x.cold.each(func(slot int) bool {
		if power := &x.nodes[slot].Power; power.State == PowerStarting {
			su.starting = append(su.starting, slot)
			su.startingFor[power.Job] = append(su.startingFor[power.Job], slot)
		}
		return true
	})
	slices.SortStableFunc(su.starting, func(a, b int) int { return cmp.Compare(x.nodes[a].Power.Request, x.nodes[b].Power.Request) })
	return su
}

// nodeSource returns up to so many cold nodes that are not held, best first.
type nodeSource func(most int) []int

// sources returns where a job gets further nodes that suit it, in the order of preference: the starting nodes, and
// then, if the job may request nodes, each pool.
func (su *supply) sources(q *query, s *classShape, suits func(slot int) bool, mayRequest bool) []nodeSource {
	all := []nodeSource{func(most int) []int { return su.startingNodes(q, s, suits, most) }}
	if !mayRequest {
		return all
	}
	for _, p := range su.poolsByFit(s) {
		all = append(all, func(most int) []int { return su.requestableNodes(q, s, p, suits, most) })
	}
	return all
}

// startingNodes puts the nodes that were requested for the job first, and the others in the order of their requests.
// A pass then repeats the choices of the pass that made the requests, and needs no further node.
func (su *supply) startingNodes(q *query, s *classShape, suits func(slot int) bool, most int) []int {
	isHeld := su.held.has
	su.starting = dropLeading(su.starting, isHeld)
	own := dropLeading(su.startingFor[q.job.ID], isHeld)
	if own != nil {
		su.startingFor[q.job.ID] = own
	}
	var slots []int
	listed := slices.Clone(su.held)
	for _, candidates := range [][]int{s.requiredSlots(), own, su.starting} {
		for _, slot := range candidates {
			if len(slots) == most {
				return slots
			}
			starting := su.idx.cold.has(slot) && su.idx.nodes[slot].Power.State == PowerStarting
			if starting && !listed.has(slot) && suits(slot) {
				listed.set(slot)
				slots = append(slots, slot)
			}
		}
	}
	return slots
}

func dropLeading(slots []int, drop func(slot int) bool) []int {
	for len(slots) > 0 && drop(slots[0]) {
		slots = slots[1:]
	}
	return slots
}

// requestableNodes returns nodes of a pool that are powered down and that the job may have within the pool's maximum.
//
// A node in a backfill reservation that the job respects counts against the maximum as if it existed. Otherwise small
// jobs could keep the pool full under other names, and a large job would never start.
func (su *supply) requestableNodes(q *query, s *classShape, p *nodePool, suits func(slot int) bool, most int) []int {
	left, headroom := su.unrequested(p)
	if headroom <= 0 {
		return nil
	}
	reserved := su.reservedAhead(q, left)
	unreserved := headroom - reserved.count()
	left.intersect(s.slots())
	most = min(most, headroom)
	var slots []int
	add := func(slot int) bool {
		withinMaximum := unreserved > 0 || reserved.has(slot)
		if len(slots) < most && left.has(slot) && withinMaximum && suits(slot) {
			left.clear(slot)
			slots = append(slots, slot)
			unreserved -= boolInt(!reserved.has(slot))
		}
		return len(slots) < most
	}
	for _, slot := range s.requiredSlots() {
		add(slot)
	}
	if q.own != nil {
		for _, n := range q.own.nodes {
			add(n.slot)
		}
	}
	left.each(add)
	return slots
}

// unrequested returns the nodes of a pool that can still be requested in this pass, and how many of them at most.
func (su *supply) unrequested(p *nodePool) (slots bitset, headroom int) {
	slots = slices.Clone(p.requestable)
	slots.subtract(su.held)
	headroom = p.headroom()
	if su.ignoresIdle {
		headroom = max(p.limit()-p.machines.count()+su.idx.idleMachines(p), 0)
	}
	return slots, headroom - Mask(p.requestable).countIn(Mask(su.held))
}

// reservedAhead returns the slots of a set that are in backfill reservations that the query respects.
func (su *supply) reservedAhead(q *query, among bitset) bitset {
	reserved := newBitset(len(su.idx.nodes))
	for _, r := range su.timeline.state.reservations {
		if len(r.nodes) > 0 && q.mustRespect(r) {
			reserved.unite(r.slots)
		}
	}
	reserved.intersect(among)
	return reserved
}

// poolsByFit returns the pools that have requestable nodes in a shape's partition. Those with the fewest GPUs come
// first, then those whose nodes hold most of the job, then the smallest.
func (su *supply) poolsByFit(s *classShape) []*nodePool {
	x := su.idx
	var samples []*node
	for _, p := range x.nodePools {
		both(p.requestable, s.slots()).each(func(slot int) bool {
			samples = append(samples, x.nodes[slot])
			return false
		})
	}
	share := func(n *node) uint32 { return min(x.capacity(n.kind, s), max(s.units, 1)) }
	slices.SortStableFunc(samples, func(a, b *node) int {
		return cmp.Or(
			cmp.Compare(len(a.GPUs), len(b.GPUs)), cmp.Compare(share(b), share(a)),
			cmp.Compare(a.CPUs, b.CPUs), cmp.Compare(a.MemoryMB, b.MemoryMB),
		)
	})
	pools := make([]*nodePool, len(samples))
	for i, n := range samples {
		pools[i] = n.pool
	}
	return pools
}

// cutToHeadroom removes from a set of slots the nodes that are powered down and beyond the maximum of their pools. It
// keeps those that no advance reservation closes now, if it has the choice. su may be nil.
func (su *supply) cutToHeadroom(q *query, s *classShape, slots bitset, c *calendar) {
	if su == nil {
		return
	}
	for _, p := range su.idx.nodePools {
		left, headroom := su.unrequested(p)
		if headroom >= left.count() {
			continue
		}
		offered := both(left, slots)
		if q.within != nil && q.within.confines() {
			offered.intersect(q.within.slots)
		}
		suits := func(slot int) bool { return offered.has(slot) && su.idx.mayUse(s, slot) }
		suitsNow := func(slot int) bool { return suits(slot) && !c.closes(q, slot, c.ledger.now) }
		kept := su.requestableNodes(q, s, p, suitsNow, headroom)
		if len(kept) < headroom {
			if more := su.requestableNodes(q, s, p, suits, headroom); len(more) > len(kept) {
				kept = more
			}
		}
		slots.subtract(left)
		for _, slot := range kept {
			slots.set(slot)
		}
	}
}

// hasHeadroomFor reports whether the pools can still provide the nodes of a backfill reservation that are powered
// down, beside those of the reservations ahead. su may be nil.
func (su *supply) hasHeadroomFor(q *query, r *backfillReservation) bool {
	if su == nil {
		return true
	}
	for _, p := range su.idx.nodePools {
		needs := func(n *node) bool { return n.pool == p && n.Power.State == PowerDown }
		if !p.hasFewerMachinesThanNames() || !slices.ContainsFunc(r.nodes, needs) {
			continue
		}
		wanted := su.reservedAhead(q, p.requestable)
		for _, n := range r.nodes {
			if needs(n) {
				wanted.set(n.slot)
			}
		}
		if wanted.count() > p.headroom() {
			return false
		}
	}
	return true
}

// anyCold reports whether one of the picked nodes is not up.
func (x *index) anyCold(picks []pick) bool {
	return slices.ContainsFunc(picks, func(p pick) bool { return x.cold.has(p.slot) })
}
