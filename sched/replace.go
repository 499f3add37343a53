package sched

import (
	"cmp"
	"maps"
	"slices"
)

// Replacement asks for other nodes in place of some of a job's, when the job has its nodes but has not started.
type Replacement struct {
	// Job has the request; Attempt is the present one.
	Job Job
	// Partition is where the job was placed.
	Partition string
	// Groups are its present nodes in rank order.
	Groups []Group
	// Spares are its spare nodes. They are taken first.
	Spares []Group
	// Leave are the nodes to replace.
	Leave []NodeID
	// Avoid are nodes that must not be chosen, besides those of the job.
	Avoid map[NodeID]bool
}

// Replace finds nodes for what the leaving nodes had, and returns the whole new placement. The other nodes keep their
// devices and ranks. It takes the job's spares first, then free nodes, those of the same block first. It returns false
// if there are none, or if the job requires a leaving node. Backfill reservations do not count, because the job was
// placed before they were made. Replace allocates nothing in the view.
func (v *View) Replace(r *Replacement) (Placement, bool) {
	if v.stale {
		v.rebuild()
	}
	q := &query{job: newJob(&r.Job), limitS: r.Job.TimeLimitS}
	if len(r.Groups) > 0 {
		q.within = v.reservationOn(&r.Job, r.Groups[0].Nodes[0])
	}
	ledger := v.newLedger(v.at, &v.idx.base)
	fitter := &fitter{ledger: ledger, calendar: &calendar{ledger: ledger, claims: v.claims}}
	rep := newReplacer(&v.inventory, v.asPlaced(&r.Job, r.Groups), r.Partition, fitter.newUnrestrictedSearch(q), nil)
	if rep == nil {
		return Placement{}, false
	}
	shares := rep.adoptPlacedJob(r)
	if slices.ContainsFunc(shares, func(g Group) bool { return rep.nodeOf(&g) == nil }) {
		return Placement{}, false
	}
	for _, i := range gapsOf(shares, r.Leave) {
		g, ok := rep.replace(&shares[i])
		if !ok {
			return Placement{}, false
		}
		shares[i] = g
	}
	rep.dropStraySpares()
	return rep.placement(shares), true
}

// adoptPlacedJob takes in what a job has, and returns its shares in rank order.
func (r *replacer) adoptPlacedJob(job *Replacement) (shares []Group) {
	maps.Copy(r.avoid, job.Avoid)
	shares = r.adopt(job.Groups)
	r.adoptSpares(job.Spares, shares, func(g *Group) bool {
		// A reservation with IGNORE_JOBS may have taken a spare since the job got it.
		return !r.avoid[g.Nodes[0]] && r.isUsable(g) && !r.isClosed(r.nodeOf(g).slot)
	})
	r.constrainBySurvivors(shares, gapsOf(shares, job.Leave))
	return shares
}

// gapsOf returns the indexes of the shares whose nodes leave.
func gapsOf(shares []Group, leaving []NodeID) (gaps []int) {
	leaves := setOf(leaving)
	for i := range shares {
		if leaves[shares[i].Nodes[0]] {
			gaps = append(gaps, i)
		}
	}
	return gaps
}

// replacer finds replacements for the nodes that one job loses. It works on shares: groups of one node each.
type replacer struct {
	inventory *inventory
	ledger    *ledger
	calendar  *calendar
	search    nodeSearch
	// allocate is called for each free node that is chosen; nil if nothing is to be allocated.
	allocate func(*node, *Group)

	job   *Job
	shape *classShape
	// taken has the nodes that are or were the job's, avoid the other nodes that it must not get.
	taken, avoid map[NodeID]bool
	// recovered has the nodes that the job lost and gets back.
	recovered map[NodeID]bool
	// spares are the job's usable spare nodes.
	spares []Group
	// sets are the sets of the shape's constraints that have all surviving nodes. singleNode is set if there are no others.
	sets       []bitset
	singleNode bool
	// usedParts has, for each component, the parts of the network that count against its rule.
	usedParts map[uint32]map[int32]bool
	// isSplit is set if the surviving nodes break a rule of the network.
	isSplit bool
}

// newReplacer returns nil if the job can no longer run in the partition.
func newReplacer(inv *inventory, j *Job, partition string, search nodeSearch, allocate func(*node, *Group)) *replacer {
	part := inv.partitions[partition]
	if part == nil || part.Down {
		return nil
	}
	shape := inv.shapeOfPlacedJob(j, part)
	if shape == nil {
		return nil
	}
	return &replacer{
		inventory: inv, ledger: search.fitter.ledger, calendar: search.fitter.calendar, search: search, allocate: allocate,
		job: j, shape: shape, taken: map[NodeID]bool{}, avoid: map[NodeID]bool{}, recovered: map[NodeID]bool{},
	}
}

// newAllocatingReplacer returns a replacer for a pass. It allocates the nodes that it chooses, so that no other job gets them.
func newAllocatingReplacer(inv *inventory, j *Job, partition string, search nodeSearch, st *starter) *replacer {
	search.contested.slots = slices.Clone(search.contested.slots) // Allocating may change the timeline.
	return newReplacer(inv, j, partition, search, func(n *node, g *Group) {
		st.allocate(&search.q, partition, n, g)
		st.decisions.Promised = append(st.decisions.Promised, n.ID)
	})
}

// shapeOfPlacedJob is shapeFor for a job that already has nodes: it does not matter whether the whole job could be
// placed now. It returns nil if the request has become invalid.
func (inv *inventory) shapeOfPlacedJob(j *Job, part *partition) *classShape {
	if full := inv.shapeFor(newJob(j), part); len(j.Request.Components) > 0 || full.uneven != nil {
		if len(full.parts) < len(j.Request.Components) {
			return nil
		}
		full.spares, full.sparePercent = j.Request.Spares, j.Request.SparePercent // A heterogeneous job has started without them.
		return &full
	}
	r, problem := seated(&j.Request)
	if problem != "" {
		return nil
	}
	shape, problem := shapeOf(r, &part.Partition)
	typ, known := inv.idx.typeOf[shape.gpuType]
	if problem != "" || !known {
		return nil
	}
	extra, never := inv.idx.extras(&shape)
	if never.Code != None {
		return nil
	}
	s := &classShape{shape: shape, part: part, typ: typ, extra: extra}
	if s.constraints, never = inv.idx.constraintsOf(r, s); never.Code != None {
		return nil
	}
	return s
}

// adopt marks the nodes of some groups as the job's, and returns their shares in rank order.
func (r *replacer) adopt(groups []Group) (shares []Group) {
	for _, g := range groups {
		for _, id := range g.Nodes {
			share := g
			share.Nodes = []NodeID{id}
			r.taken[id] = true
			shares = append(shares, share)
		}
	}
	return shares
}

// adoptSpares marks spare nodes as the job's, and keeps the usable ones as replacements. They count as nodes of the
// component that has the largest of the job's shares.
func (r *replacer) adoptSpares(groups, shares []Group, usable func(*Group) bool) {
	if len(groups) == 0 || len(shares) == 0 {
		return
	}
	component := r.largestShare(shares).Component
	for _, share := range r.adopt(groups) {
		share.Tasks, share.Component = 0, component
		if usable(&share) {
			r.spares = append(r.spares, share)
		}
	}
}

// sortOutSurvivors returns the shares of the last attempt in rank order, the indexes of those whose nodes are lost, and
// whether a surviving node has yet to confirm cleanup.
func (r *replacer) sortOutSurvivors(keep *Keep) (shares []Group, gaps []int, cleaning bool) {
	kept, ending := setOf(keep.Kept), setOf(keep.Ending)
	r.avoid[keep.Fault] = true
	survives := func(g *Group) bool {
		if g.Nodes[0] == keep.Fault || !r.isUsable(g) {
			return false
		}
		slot := r.nodeOf(g).slot
		hasItsFeatures := r.shape.of(g.Component).constraints.admits(slot)
		return hasItsFeatures && !r.isClosed(slot)
	}
	shares = r.adopt(keep.Groups)
	for i := range shares {
		id := shares[i].Nodes[0]
		switch {
		case !survives(&shares[i]), !kept[id] && !ending[id]:
			gaps = append(gaps, i)
		case !kept[id]:
			cleaning = true
		}
	}
	r.adoptSpares(keep.Spares, shares, survives)
	return shares, gaps, cleaning
}

func setOf(nodes []NodeID) map[NodeID]bool {
	set := make(map[NodeID]bool, len(nodes))
	for _, id := range nodes {
		set[id] = true
	}
	return set
}

// nodeOf returns the node of a share; nil if the node was removed.
func (r *replacer) nodeOf(g *Group) *node { return r.inventory.nodes[g.Nodes[0]] }

// isUsable reports whether new work can run on the node and devices of a share.
func (r *replacer) isUsable(g *Group) bool {
	n := r.nodeOf(g)
	if n == nil || !r.ledger.idx.takes.has(n.slot) || !r.shape.slots().has(n.slot) {
		return false
	}
	return !g.CPUs.Overlaps(n.UnusableCPUs) && !g.GPUs.Overlaps(n.UnusableGPUs)
}

func (r *replacer) isClosed(slot int) bool { return r.calendar.closes(&r.search.q, slot, r.ledger.now) }

func (r *replacer) isDegraded(n *node) bool { return r.ledger.idx.degraded.has(n.slot) }

// isRequired reports whether the job names the node of a share in its node list.
func (r *replacer) isRequired(g *Group) bool {
	n := r.nodeOf(g)
	return n != nil && slices.Contains(r.requestOf(g).Include, n.Name)
}

// requestOf returns the request that a share serves: the job's, or that of a component.
func (r *replacer) requestOf(g *Group) *Request {
	if components := r.job.Request.Components; int(g.Component) < len(components) {
		return &components[g.Component]
	}
	return &r.job.Request
}

// cpusOf counts the CPUs of a share as the request does.
func (r *replacer) cpusOf(g *Group) int {
	if n := r.nodeOf(g); n != nil {
		return r.shape.counted(g.CPUs.Count(), n.Cores.Threads)
	}
	return g.CPUs.Count()
}

// unitsOf returns the number of units in a share; 0 if every node has the same.
func (r *replacer) unitsOf(g *Group) uint32 {
	s := r.shape.of(g.Component)
	switch {
	case s.units == 0:
		return 0
	case s.unit.tasks > 0:
		return g.Tasks / s.unit.tasks
	}
	return uint32(g.GPUs.Count()) / s.unit.gpus
}

// constrainBySurvivors notes what the surviving nodes leave open for the replacements.
func (r *replacer) constrainBySurvivors(shares []Group, gaps []int) {
	if r.shape.constraints == nil {
		return
	}
	r.sets, r.singleNode = r.shape.constraints.sets, len(shares) == 1
	r.usedParts, r.isSplit = map[uint32]map[int32]bool{}, r.breaksRule(shares, gaps)
	for i := range shares {
		// A running job keeps a node that has left its partition or lost a feature. With one set, that node settles nothing.
		n := r.nodeOf(&shares[i])
		isStray := n != nil && len(r.shape.constraints.sets) == 1 && !r.shape.constraints.hasRule() && !r.shape.constraints.admits(n.slot)
		if !slices.Contains(gaps, i) && !isStray {
			r.constrainBy(shares[i].Component, n)
		}
	}
}

// constrainBy counts a node, which may be nil, among those that replacements must suit.
func (r *replacer) constrainBy(component uint32, n *node) {
	if n != nil {
		r.sets = setsWith(r.sets, n)
		r.usePart(component, n)
	}
}

// setsWith returns the sets that have a node, which may be nil.
func setsWith(sets []bitset, n *node) (found []bitset) {
	for _, set := range sets {
		if n != nil && set.has(n.slot) {
			found = append(found, set)
		}
	}
	return found
}

// meetsConstraints reports whether the job's constraints still hold if n takes over a lost share.
func (r *replacer) meetsConstraints(n *node, lost *Group) bool {
	c, x, now := r.shape.of(lost.Component).constraints, r.ledger.idx, r.ledger.now
	if c == nil {
		return true
	}
	sets, old := r.sets, r.nodeOf(lost)
	// The sets that have the old node have the rest of its component too. A job that is older than a rule stays where it is.
	if r.shape.parts != nil || r.isSplit {
		sets = setsWith(c.sets, old)
	}
	switch {
	case !slices.ContainsFunc(sets, func(set bitset) bool { return set.has(n.slot) }):
		return false
	case c.contiguous && !r.singleNode, r.exceedsParts(lost.Component, n):
		return false
	case !c.arranges(now):
		return true
	case old == nil:
		return false
	}
	sameFeatures := c.signs == nil || c.signs[n.slot]&c.signs[old.slot] == c.signs[old.slot]
	sameBlock := c.segment == 0 || x.blocks[n.slot] == x.blocks[old.slot]
	sameSwitch := c.switches == 0 || now >= c.until || x.leaves[n.slot] == x.leaves[old.slot]
	return sameFeatures && sameBlock && sameSwitch
}

// isInterrupted reports whether an advance reservation on a node would cut the job's attempt short.
func (r *replacer) isInterrupted(n *node) bool {
	q := &r.search.q
	return q.hasLeeway() && r.calendar.closes(q.uninterrupted(), n.slot, r.ledger.now)
}

// compareReplacements puts healthy nodes before degraded ones, then those that the job can keep for its whole limit, and
// then those in the old node's block.
func (r *replacer) compareReplacements(a, b, old *node) int {
	inOldBlock := func(n *node) bool { return old != nil && old.Block != "" && n.Block == old.Block }
	return cmp.Or(
		cmp.Compare(boolInt(r.isDegraded(a)), boolInt(r.isDegraded(b))),
		cmp.Compare(boolInt(r.isInterrupted(a)), boolInt(r.isInterrupted(b))),
		cmp.Compare(boolInt(inOldBlock(b)), boolInt(inOldBlock(a))),
	)
}

// replace takes a spare for a lost share, or else a free node. It returns false if there is none, or if the job
// requires the lost node.
func (r *replacer) replace(lost *Group) (Group, bool) {
	if r.isRequired(lost) {
		return Group{}, false
	}
	return r.takeLike(lost)
}

// takeLike takes a spare, or else a free node, that can stand in for a share.
func (r *replacer) takeLike(lost *Group) (Group, bool) {
	i := r.bestSpare(lost)
	if i < 0 {
		return r.takeFreeNode(lost, true)
	}
	if r.isDegraded(r.nodeOf(&r.spares[i])) {
		if healthy, ok := r.takeFreeNode(lost, false); ok {
			return healthy, true
		}
	}
	return r.takeSpare(i, lost), true
}

// takeSpare gives the spare with an index the tasks of a lost share.
func (r *replacer) takeSpare(i int, lost *Group) Group {
	spare := r.spares[i]
	spare.Tasks, spare.Component = lost.Tasks, lost.Component
	r.spares = slices.Delete(r.spares, i, i+1)
	r.constrainBy(lost.Component, r.nodeOf(&spare))
	return spare
}

// covers reports whether a spare has all that a lost share had.
func (r *replacer) covers(spare, lost *Group) bool {
	if spare.Component != lost.Component && !r.suitsComponent(spare, lost.Component) {
		return false
	}
	return r.cpusOf(spare) >= r.cpusOf(lost) && spare.GPUs.Count() >= lost.GPUs.Count() && spare.MemoryMB >= lost.MemoryMB
}

// bestSpare returns the index of the best spare for a lost share; -1 if none suits.
func (r *replacer) bestSpare(lost *Group) int {
	old, best := r.nodeOf(lost), -1
	for i := range r.spares {
		spare := &r.spares[i]
		if !r.covers(spare, lost) || !r.meetsConstraints(r.nodeOf(spare), lost) {
			continue
		}
		if best < 0 || r.compareReplacements(r.nodeOf(spare), r.nodeOf(&r.spares[best]), old) < 0 {
			best = i
		}
	}
	return best
}

// shapeOfShare returns what a node must have free to replace a lost share.
func (r *replacer) shapeOfShare(lost *Group) *classShape {
	s := r.shape.of(lost.Component)
	if s.uneven == nil {
		return s
	}
	like := s.uniformShare(0, 1)
	like.fixed = s.holding(lost.Tasks, min(uint32(lost.GPUs.Count()), s.fixed.gpus))
	return like
}

// canHold reports whether a node of the partition suits the job's other nodes and has a lost share free.
func (r *replacer) canHold(slot int, s *classShape, lost *Group) bool {
	if !r.shape.slots().has(slot) || !r.meetsConstraints(r.ledger.idx.nodes[slot], lost) {
		return false
	}
	return !r.isClosed(slot) && r.search.capacity(slot, s) >= max(r.unitsOf(lost), 1)
}

// takeFreeNode takes a node that is not the job's and has free what a lost share had.
func (r *replacer) takeFreeNode(lost *Group, allowDegraded bool) (Group, bool) {
	s := r.shapeOfShare(lost)
	n := r.bestFreeNode(s, lost)
	if n == nil || (r.isDegraded(n) && !allowDegraded) {
		return Group{}, false
	}
	return r.takeNode(n, s, lost), true
}

// takeNode allocates on a free node what a lost share had.
func (r *replacer) takeNode(n *node, s *classShape, lost *Group) Group {
	g := r.ledger.chooseDevices(n, s, r.unitsOf(lost))
	g.Component = lost.Component
	r.taken[n.ID] = true
	r.constrainBy(lost.Component, n)
	if r.allocate != nil {
		r.allocate(n, &g)
	}
	return g
}

// bestFreeNode goes by partOrder and compareReplacements, and then takes the tightest fit: fewest free GPUs, then CPUs, then the first.
func (r *replacer) bestFreeNode(s *classShape, lost *Group) (best *node) {
	x, free := r.ledger.idx, r.ledger.free
	old, excluded := r.nodeOf(lost), r.requestOf(lost).Exclude
	compareParts := r.partOrder(lost.Component)
	for slot, n := range x.nodes {
		if !x.takes.has(slot) || r.isRuledOut(n, excluded) || !r.canHold(slot, s, lost) {
			continue
		}
		if best == nil || cmp.Or(
			compareParts(n, best),
			r.compareReplacements(n, best, old),
			cmp.Compare(free.gpus[s.typ][slot], free.gpus[s.typ][best.slot]),
			cmp.Compare(free.cpus[slot], free.cpus[best.slot]),
		) < 0 {
			best = n
		}
	}
	return best
}

func (r *replacer) isRuledOut(n *node, excluded []string) bool {
	return r.taken[n.ID] || r.avoid[n.ID] || slices.Contains(excluded, n.Name)
}

// takeRecoveredNode is the last resort: a node that the job lost and that has since rebooted or passed its checks.
func (r *replacer) takeRecoveredNode(lost *Group, released []NodeID) (Group, bool) {
	if r.isRequired(lost) {
		return Group{}, false
	}
	released = slices.DeleteFunc(slices.Clone(released), func(id NodeID) bool { return r.recovered[id] })
	for _, id := range released {
		r.taken[id], r.avoid[id] = false, false
	}
	g, ok := r.takeFreeNode(lost, true)
	for _, id := range released {
		r.taken[id], r.avoid[id] = true, true
	}
	if ok {
		r.recovered[g.Nodes[0]] = true
	}
	return g, ok
}

// refillSpares takes free nodes for spares that were used or lost, as far as there are any, and drops surplus spares.
func (r *replacer) refillSpares(shares []Group) {
	wanted := r.shape.sparesFor(len(shares))
	if len(r.spares) >= wanted {
		r.spares = r.spares[:wanted]
		return
	}
	r.addSpares(shares, wanted)
}

// addSpares takes free nodes, as far as there are any, until there are so many spares. Each is like the largest share.
func (r *replacer) addSpares(shares []Group, wanted int) {
	largest := r.largestShare(shares)
	for len(r.spares) < wanted {
		g, ok := r.takeFreeNode(&largest, true)
		if !ok {
			return
		}
		g.Tasks = 0
		r.spares = append(r.spares, g)
	}
}

// resize returns the shares of an elastic job within its range. It grows onto the spares beyond those that it asks for.
func (r *replacer) resize(shares []Group) []Group {
	most := int(r.shape.nodesMax)
	shares = shares[:min(len(shares), most)]
	for len(shares) < most && len(r.spares) > r.shape.sparesFor(len(shares)+1) {
		last := len(r.spares) - 1
		added := r.spares[last]
		added.Tasks = shares[0].Tasks
		shares, r.spares = append(shares, added), r.spares[:last]
	}
	return shares
}

// shapeOfReplacements returns the shape of the nodes that could replace the lost shares. Of several components, it serves the first.
func (r *replacer) shapeOfReplacements(lost []Group) *classShape {
	component := lost[0].Component
	lost = slices.DeleteFunc(slices.Clone(lost), func(g Group) bool { return g.Component != component })
	largest := uint32(0)
	for i := range lost {
		largest = max(largest, r.unitsOf(&lost[i]))
	}
	s := r.shape.of(component).uniformShare(largest, len(lost))
	s.constraints = s.constraints.loose()
	if s.constraints != nil && !r.isSplit {
		s.constraints.usedParts = r.usedParts[component]
		if r.shape.parts == nil {
			s.constraints.sets = r.sets
		}
	}
	for slot, n := range r.ledger.idx.nodes {
		suits := func(g Group) bool { return r.meetsConstraints(n, &g) }
		if r.isRuledOut(n, r.requestOf(&lost[0]).Exclude) || !slices.ContainsFunc(lost, suits) {
			s.exclude = append(s.exclude, slot)
		}
	}
	return s
}

// placement returns the job's placement on the shares and its spares.
func (r *replacer) placement(shares []Group) Placement {
	p := Placement{Job: r.job.ID, Attempt: r.job.Attempt, Partition: r.shape.part.Name}
	for _, g := range shares {
		p.Groups, p.Epochs = appendGroup(p.Groups, g), append(p.Epochs, r.nodeOf(&g).Epoch)
	}
	for _, g := range r.spares {
		p.Spares, p.SpareEpochs = appendGroup(p.Spares, g), append(p.SpareEpochs, r.nodeOf(&g).Epoch)
	}
	return p
}
