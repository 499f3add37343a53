package sched

import (
	"cmp"
	"slices"
)

// Replacement asks for other nodes in place of some of a job's that has its nodes but has not started.
type Replacement struct {
	// Job with its request; Attempt is the present one.
	Job Job
	// Partition it was placed in.
	Partition string
	// Groups are its present nodes in rank order.
	Groups []Group
	// Spares are nodes that it has besides: they are taken first.
	Spares []Group
	// Leave are the nodes to replace.
	Leave []NodeID
	// Avoid are nodes that must not be chosen, besides those of the job.
	Avoid map[NodeID]bool
}

// Replace finds nodes for what the leaving ones had, and returns the whole new placement: who stays has what it had, and its ranks. The job's
// spares are taken first, then free nodes, those of the same block first. false if there are none, or if a leaving node is one that the
// job must have. Promises to jobs that wait do not count: this one was placed before them. The view is not changed, except by taking in what
// is new.
func (v *View) Replace(r *Replacement) (Placement, bool) {
	if v.stale {
		v.rebuild()
	}
	own := &pass{v: v, x: v.idx, st: &v.idx.base, now: v.at}
	own.ask.limitS = r.Job.TimeLimitS
	if len(r.Groups) > 0 {
		own.ask.in = v.berthOn(&r.Job, r.Groups[0].Nodes[0])
	}
	f := v.refitting(own, &r.Job, r.Partition, 0)
	if f == nil {
		return Placement{}, false
	}
	for id := range r.Avoid {
		f.avoid[id] = true
	}
	var shares []Group
	var gaps []int
	for _, g := range r.Groups {
		for _, id := range g.Nodes {
			if v.nodes[id] == nil {
				return Placement{}, false
			}
			own := g
			own.Nodes = []NodeID{id}
			f.taken[id] = true
			if slices.Contains(r.Leave, id) {
				gaps = append(gaps, len(shares))
			}
			shares = append(shares, own)
		}
	}
	for _, g := range r.Spares {
		for _, id := range g.Nodes {
			own := g
			own.Nodes, own.Tasks = []NodeID{id}, 0
			f.taken[id] = true
			if !f.avoid[id] && f.works(&own) {
				f.spares = append(f.spares, own)
			}
		}
	}
	f.bind(shares, gaps)
	for _, i := range gaps {
		g, ok := f.instead(&shares[i])
		if !ok {
			return Placement{}, false
		}
		shares[i] = g
	}
	p := Placement{Job: r.Job.ID, Attempt: r.Job.Attempt, Partition: r.Partition}
	p.Groups, p.Epochs = f.joined(shares)
	p.Spares, p.SpareEpochs = f.joined(f.spares)
	return p, true
}

// refit finds who takes the place of nodes that a job loses.
type refit struct {
	p       *pass
	job     *Job
	part    *partition
	shape   *classShape
	end     Time
	blocked bitset
	// taken are nodes that are the job's, or were; avoid are others that it must not get.
	taken, avoid map[NodeID]bool
	// chosen are nodes that the job lost and gets back.
	chosen map[NodeID]bool
	// spares are nodes that it has without running there, one in each group.
	spares []Group
	// sets are those of the shape's asks that have all nodes that stay; alone says that there is no other node.
	sets  []bitset
	alone bool
}

// refitting begins to do so for a job that runs until some time; nil if it can't be in that partition any more.
func (v *View) refitting(p *pass, j *Job, partition string, end Time) *refit {
	part := v.partitions[partition]
	if part == nil || part.Down {
		return nil
	}
	if shape := v.shapeFor(&job{Job: *j}, part); len(j.Request.Components) > 0 || shape.uneven != nil {
		if len(shape.parts) < len(j.Request.Components) {
			return nil
		}
		f := &refit{p: p, job: j, part: part, shape: &shape, end: end, taken: map[NodeID]bool{}, avoid: map[NodeID]bool{}, chosen: map[NodeID]bool{}}
		if p.booked != nil {
			f.blocked = slices.Clone(p.blockedFor(end))
		}
		return f
	}
	r, sentence := seated(&j.Request)
	if sentence != "" {
		return nil
	}
	shape, sentence := shapeOf(r, &part.Partition)
	typ, known := v.idx.typeOf[shape.gpuType]
	if sentence != "" || !known {
		return nil
	}
	extra, never := v.idx.extras(&shape)
	if never.Code != None {
		return nil
	}
	asks, never := v.idx.asksOf(r, part, shape.nodesMax > 1)
	if never.Code != None {
		return nil
	}
	f := &refit{p: p, job: j, part: part, shape: &classShape{shape: shape, part: part, typ: typ, extra: extra, asks: asks}, end: end,
		taken: map[NodeID]bool{}, avoid: map[NodeID]bool{}, chosen: map[NodeID]bool{}}
	if p.booked != nil {
		f.blocked = slices.Clone(p.blockedFor(end))
	}
	return f
}

// works tells whether a node on which the job has something can be used for new work with that.
func (f *refit) works(g *Group) bool {
	n := f.p.v.nodes[g.Nodes[0]]
	return n != nil && f.p.x.takes.has(n.slot) && f.part.slots.has(n.slot) && !g.CPUs.Overlaps(n.UnusableCPUs) && !g.GPUs.Overlaps(n.UnusableGPUs)
}

// cpusOf counts the CPUs of one node's share as the job does.
func (f *refit) cpusOf(g *Group) int {
	if n := f.p.v.nodes[g.Nodes[0]]; n != nil {
		return f.shape.counted(g.CPUs.Count(), n.Cores.Threads)
	}
	return g.CPUs.Count()
}

// instead finds who takes the place of a node: a spare, or else an idle node. false if there is none, or if the job must have that very node.
func (f *refit) instead(left *Group) (Group, bool) {
	if f.named(left) {
		return Group{}, false
	}
	old, best := f.p.v.nodes[left.Nodes[0]], -1
	for i := range f.spares {
		s := &f.spares[i]
		if f.cpusOf(s) < f.cpusOf(left) || s.GPUs.Count() < left.GPUs.Count() || s.MemoryMB < left.MemoryMB || !f.suits(f.shape.of(left.Component), s.Nodes[0], old) {
			continue
		}
		if best < 0 || cmp.Or(
			cmp.Compare(boolInt(f.degraded(s.Nodes[0])), boolInt(f.degraded(f.spares[best].Nodes[0]))),
			cmp.Compare(boolInt(f.near(f.spares[best].Nodes[0], old)), boolInt(f.near(s.Nodes[0], old))),
		) < 0 {
			best = i
		}
	}
	if best < 0 {
		return f.idle(left)
	}
	g := f.spares[best]
	if f.degraded(g.Nodes[0]) {
		if sound, ok := f.idleOf(left, true); ok {
			return sound, true
		}
	}
	g.Tasks, g.Component = left.Tasks, left.Component
	f.spares = slices.Delete(f.spares, best, best+1)
	f.joins(g.Nodes[0])
	return g, true
}

// named tells whether the job must have the node of a share.
func (f *refit) named(g *Group) bool {
	n := f.p.v.nodes[g.Nodes[0]]
	return n != nil && slices.Contains(f.asked(g).Include, n.Name)
}

// asked is the request for which a share is: the job's, or that of a component.
func (f *refit) asked(g *Group) *Request {
	if all := f.job.Request.Components; int(g.Component) < len(all) {
		return &all[g.Component]
	}
	return &f.job.Request
}

func (f *refit) near(id NodeID, old *node) bool {
	n := f.p.v.nodes[id]
	return n != nil && old != nil && old.Block != "" && n.Block == old.Block
}

// idle finds a node that is not the job's and has free what another one gives, and takes it. Degraded ones come last; then the same block comes
// first, and then the node that it leaves the least of: fewest free GPUs, then CPUs, then the first.
func (f *refit) idle(left *Group) (Group, bool) { return f.idleOf(left, false) }

// degraded tells whether others are preferred to a node.
func (f *refit) degraded(id NodeID) bool {
	n := f.p.v.nodes[id]
	return n != nil && f.p.x.degraded.has(n.slot)
}

// idleOf is idle; with sound it takes no degraded node.
func (f *refit) idleOf(left *Group, sound bool) (Group, bool) {
	units, old := f.unitsOf(left), f.p.v.nodes[left.Nodes[0]]
	x, st, shape := f.p.x, f.p.st, f.shape.of(left.Component)
	if shape.uneven != nil {
		like := shape.each(0, 1)
		like.fixed = shape.holding(left.Tasks, min(uint32(left.GPUs.Count()), shape.fixed.gpus))
		shape = like
	}
	typ := shape.typ
	best := -1
	for slot, n := range x.nodes {
		if !f.part.slots.has(slot) || !x.takes.has(slot) || f.taken[n.ID] || f.avoid[n.ID] || slices.Contains(f.asked(left).Exclude, n.Name) ||
			!f.suits(shape, n.ID, old) || f.p.shut(slot, f.p.now) || f.p.capacity(slot, shape, f.blocked) < max(units, 1) {
			continue
		}
		if best < 0 || cmp.Or(
			cmp.Compare(boolInt(x.degraded.has(slot)), boolInt(x.degraded.has(best))),
			cmp.Compare(boolInt(f.near(x.nodes[best].ID, old)), boolInt(f.near(n.ID, old))),
			cmp.Compare(st.gpus[typ][slot], st.gpus[typ][best]),
			cmp.Compare(st.cpus[slot], st.cpus[best]),
		) < 0 {
			best = slot
		}
	}
	if best < 0 || sound && x.degraded.has(best) {
		return Group{}, false
	}
	n := x.nodes[best]
	g := give(x, n, shape, units, st)
	g.Component = left.Component
	f.taken[n.ID] = true
	f.joins(n.ID)
	if f.p.later != nil { // Not in Replace, which must leave the view as it is.
		f.p.take(n, &g, f.job.ID, f.end)
		f.p.dec.Promised = append(f.p.dec.Promised, n.ID)
	}
	return g, true
}

// joined brings shares of a node each into the form of a placement.
func (f *refit) joined(shares []Group) (groups []Group, epochs []uint32) {
	for _, g := range shares {
		groups, epochs = join(groups, g), append(epochs, f.p.v.nodes[g.Nodes[0]].Epoch)
	}
	return groups, epochs
}

// unitsOf returns how many of the job's units a share has; 0 where every node has the same.
func (f *refit) unitsOf(g *Group) uint32 {
	switch s := f.shape.of(g.Component); {
	case s.units == 0:
		return 0
	case s.unit.tasks > 0:
		return g.Tasks / s.unit.tasks
	default:
		return uint32(g.GPUs.Count()) / s.unit.gpus
	}
}
