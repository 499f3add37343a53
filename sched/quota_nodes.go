package sched

import (
	"math/bits"
	"slices"
)

// A quota with CountsNodesOnce counts a node once, however many of its jobs share it. A job that starts now therefore needs only
// the nodes that the quota does not have yet. Holds and backfill reservations are for nodes that are not known yet, and count all.

// countedNode is a node that a quota has already.
type countedNode struct {
	// job is the only job of the quota on the node; 0 if there are several, or if it starts in this pass.
	job JobID
	// until is when the last of them ends.
	until Time
}

func (q *quota) limitsDistinctNodes() bool { return q.CountsNodesOnce && q.Most.Nodes != NoLimit }

// countedNodes returns the nodes of a quota's jobs. They are collected once in a pass, and only for a quota that limits nodes.
func (t *quotaTable) countedNodes(q *quota) map[NodeID]countedNode {
	if q.nodes != nil || !q.limitsDistinctNodes() {
		return q.nodes
	}
	q.nodes = map[NodeID]countedNode{}
	if running := t.running[q.Name]; running != nil {
		for i := range running.all {
			u := &running.all[i]
			q.countNodes(u.job, nodesOfGroups(u.groups), u.end)
		}
	}
	return q.nodes
}

func (q *quota) countNodes(job JobID, nodes []NodeID, end Time) {
	for _, id := range nodes {
		counted := countedNode{job, end}
		if earlier, isShared := q.nodes[id]; isShared {
			counted = countedNode{until: max(earlier.until, end)}
		} else {
			q.slots = nil
		}
		q.nodes[id] = counted
	}
}

// sharedNodes returns how many of a job's nodes a quota has through other jobs, at least until a time.
func (t *quotaTable) sharedNodes(q *quota, job JobID, nodes []NodeID, until Time) (shared uint64) {
	if !q.limitsDistinctNodes() {
		return 0
	}
	all := t.countedNodes(q)
	for _, id := range nodes {
		if counted, found := all[id]; found && counted.job != job && counted.until >= until {
			shared++
		}
	}
	return shared
}

func (u Use) withoutNodes(nodes uint64) Use {
	u.Nodes -= min(u.Nodes, nodes)
	return u
}

func nodesOfGroups(lists ...[]Group) (nodes []NodeID) {
	for _, groups := range lists {
		for i := range groups {
			nodes = append(nodes, groups[i].Nodes...)
		}
	}
	return nodes
}

// nodesToShare returns the picked nodes if one of a job's quotas may count them only once; otherwise nil.
func (st *starter) nodesToShare(q *query, s *classShape, own, spares []pick) (nodes []NodeID) {
	if !slices.ContainsFunc(st.quotas.table.drawsOf(q.class, s.part.Name), quotaDraw.limitsDistinctNodes) {
		return nil
	}
	for _, p := range slices.Concat(own, spares) {
		nodes = append(nodes, st.ledger.idx.nodes[p.slot].ID)
	}
	return nodes
}

// startOnCountedNodes tries to start a job for which a quota has too few nodes left, on nodes that the quota has already.
func (st *starter) startOnCountedNodes(q *query, s *classShape, short *shortfall) bool {
	if !short.lacksNodes || s.whole || s.part.closed {
		return false
	}
	if s.parts == nil && !st.ledger.free.hasAnyFor(s, st.slotsOf(short.quota)) { // As it mostly is, for every class that waits.
		return false
	}
	counted := st.countedSlots(q, s, short)
	if counted.count() == 0 {
		return false
	}
	fewest := *s
	if s.units == 0 && s.parts == nil {
		fewest.nodesMax = s.nodesMin
	}
	for _, w := range q.allowedReservations(st.ledger.idx) {
		attempt := q.in(w)
		attempt.preempting = q.class.preempts && st.couldPreemptAReservedJob(attempt)
		if !st.fitter.hasCandidateAmong(attempt, &fewest, counted) {
			continue
		}
		picks := st.fitter.prefer(attempt, &fewest, st.fitter.fit(attempt, &fewest), counted)
		if started, _ := st.startOn(attempt, &fewest, picks); started {
			return true
		}
	}
	return false
}

// countedSlots returns the slots that all those quotas of a job have that are short of nodes.
func (st *starter) countedSlots(q *query, s *classShape, short *shortfall) bitset {
	slots := slices.Clone(s.part.slots)
	for _, d := range short.draws {
		taken := d.unavailableNow(q.own)
		if d.quota == short.quota || plus(taken.Nodes, short.need.Nodes) > d.Most.Nodes {
			slots.intersect(st.slotsOf(d.quota))
		}
	}
	return slots
}

// slotsOf returns the counted nodes of a quota as slots. Every class that waits for the quota asks, so the answer is kept.
func (st *starter) slotsOf(q *quota) bitset {
	if q.slots == nil {
		q.slots = newBitset(len(st.ledger.idx.nodes))
		for id := range st.quotas.table.countedNodes(q) {
			if n := st.nodes[id]; n != nil {
				q.slots.set(n.slot)
			}
		}
	}
	return q.slots
}

// hasAnyFor reports whether one of some slots may have the least CPUs of a shape free, and one its GPUs. It allocates nothing.
func (free *state) hasAnyFor(s *classShape, slots bitset) bool {
	isIn := func(levels []bitset, level int) bool {
		return level < 0 || level < len(levels) && Mask(levels[level]).Overlaps(Mask(slots))
	}
	least := s.least()
	return isIn(free.levels[s.typ], int(least.gpus)) && isIn(free.cpuLevels, bits.Len32(least.cpus)-1)
}

// hasCandidateAmong spares the search of the whole partition if none of some slots can take a part of the job.
func (f *fitter) hasCandidateAmong(q *query, s *classShape, slots bitset) bool {
	if s.parts != nil {
		return true
	}
	narrow := *s
	narrow.only = slots
	search := f.newSearch(q)
	candidates, _ := search.candidates(&narrow, s.least())
	found := false
	candidates.each(func(slot int) bool {
		found = search.capacity(slot, s) > 0
		return !found
	})
	return found
}
