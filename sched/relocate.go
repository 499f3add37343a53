package sched

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/proto/fabric"
)

// This file applies the hard rules of the network to a job that has nodes: it restricts replacements and spares, and moves a
// restarting job whose surviving nodes cannot be completed where they are.

// usePart counts the part of a node against the limit of a component's rule.
func (r *replacer) usePart(component uint32, n *node) {
	c := r.shape.of(component).constraints
	if c == nil || c.partOf == nil {
		return
	}
	if r.usedParts[component] == nil {
		r.usedParts[component] = map[int32]bool{}
	}
	r.usedParts[component][c.partOf[n.slot]] = true
}

// opensPart reports whether a component would use one more of its limited parts with a node.
func (r *replacer) opensPart(component uint32, n *node) bool {
	c := r.shape.of(component).constraints
	return c != nil && c.partOf != nil && !r.usedParts[component][c.partOf[n.slot]]
}

func (r *replacer) exceedsParts(component uint32, n *node) bool {
	return r.opensPart(component, n) && len(r.usedParts[component]) >= r.shape.of(component).constraints.rule.MaxParts
}

// partOrder returns a comparison of replacements. Parts that the component uses come first, then those with the most idle nodes,
// because further replacements have to follow the first.
func (r *replacer) partOrder(component uint32) func(a, b *node) int {
	c := r.shape.of(component).constraints
	if c == nil || c.partOf == nil || len(r.usedParts[component]) >= c.rule.MaxParts {
		return func(_, _ *node) int { return 0 }
	}
	idle := map[int32]int{}
	both(r.ledger.free.idle, r.ledger.idx.takes).each(func(slot int) bool {
		idle[c.partOf[slot]]++
		return true
	})
	return func(a, b *node) int {
		return cmp.Or(boolInt(r.opensPart(component, a))-boolInt(r.opensPart(component, b)), idle[c.partOf[b.slot]]-idle[c.partOf[a.slot]])
	}
}

// dropStraySpares drops the spares that the rule does not allow beside the job's nodes, and counts the others among those.
func (r *replacer) dropStraySpares() {
	if !r.shape.constraints.hasRule() {
		return
	}
	r.spares = slices.DeleteFunc(r.spares, func(spare Group) bool {
		n := r.nodeOf(&spare)
		if len(setsWith(r.sets, n)) == 0 || r.exceedsParts(0, n) {
			return true
		}
		r.constrainBy(0, n)
		return false
	})
}

// breaksRule reports whether the surviving nodes break a rule, because it has changed since the job was placed.
func (r *replacer) breaksRule(shares []Group, gaps []int) bool {
	if r.shape.part.Network == nil {
		return false
	}
	places := make([][]fabric.Place, max(len(r.shape.parts), 1))
	for i := range shares {
		if n := r.nodeOf(&shares[i]); n != nil && !slices.Contains(gaps, i) {
			places[shares[i].Component] = append(places[shares[i].Component], n.place())
		}
	}
	for component, survivors := range places {
		if c := r.shape.of(uint32(component)).constraints; c.hasRule() && c.rule.Check(survivors) != nil {
			return true
		}
	}
	return false
}

// mustRelocate reports whether a restarting job cannot go on with its surviving nodes now, and other nodes might do.
func (r *replacer) mustRelocate(shares []Group, gaps []int, keep *Keep) bool {
	// Segments confine a run on any network. Until its nodes are released, it would wait for one block beside other idle ones.
	if mayBeConfined := r.shape.part.Network != nil || r.job.Leeway.Others; r.isSplit || !mayBeConfined {
		return r.isSplit
	}
	isConfined := func(i int) bool {
		c := r.shape.of(shares[i].Component).constraints
		return c.hasRule() || c != nil && c.segment > 0
	}
	if !slices.ContainsFunc(gaps, isConfined) {
		return false
	}
	filled, lost := fillGaps(r.trial(), shares, gaps, keep)
	return len(lost) > 0 && (!keep.Elastic || len(filled) < int(r.shape.nodesMin))
}

// trial returns a copy that allocates nothing.
func (r *replacer) trial() *replacer {
	t := *r
	t.allocate, t.spares = nil, slices.Clone(r.spares)
	t.taken, t.avoid, t.recovered = maps.Clone(r.taken), maps.Clone(r.avoid), maps.Clone(r.recovered)
	t.usedParts = r.cloneUsedParts()
	return &t
}

func (r *replacer) cloneUsedParts() map[uint32]map[int32]bool {
	clone := map[uint32]map[int32]bool{}
	for component, parts := range r.usedParts {
		clone[component] = maps.Clone(parts)
	}
	return clone
}

// relocation is the search for the nodes of one component of a restarting job, among its own nodes and the free ones.
type relocation struct {
	*replacer
	// shares are those of the component in rank order. survivors and lost divide them; survivors is by slot.
	shares, lost []Group
	survivors    map[int]bool
	// share is what a further node must have free.
	share *classShape
	picks []pick
}

// relocate returns shares without gaps on nodes that obey the rule, and allocates the new ones. It returns false, and changes nothing,
// if there are too few. The job moves in one placement, so no other job can take the new nodes after it has let go of the old ones.
func (r *replacer) relocate(shares []Group, gaps []int, elastic bool) (moved []Group, ok bool) {
	components := r.relocations(shares, gaps)
	open := slices.Clone(r.ledger.idx.takes)
	for _, c := range components {
		if !c.choose(open, elastic) {
			return nil, false
		}
		for _, p := range c.picks {
			open.clear(p.slot)
		}
	}
	for _, c := range components {
		moved = append(moved, c.take()...)
	}
	r.constrainBySurvivors(moved, nil)
	return moved, true
}

func (r *replacer) relocations(shares []Group, gaps []int) (components []*relocation) {
	for i, share := range shares {
		if i == 0 || share.Component != shares[i-1].Component {
			components = append(components, &relocation{replacer: r, survivors: map[int]bool{}})
		}
		c := components[len(components)-1]
		c.shares = append(c.shares, share)
		if slices.Contains(gaps, i) {
			c.lost = append(c.lost, share)
		} else {
			c.survivors[r.nodeOf(&share).slot] = true
		}
	}
	return components
}

// choose picks nodes among the open slots. It tries to keep all survivors, then those of the blocks that lost no node, then any.
func (c *relocation) choose(open bitset, elastic bool) bool {
	x := c.ledger.idx
	largest := slices.MaxFunc(c.shares, func(a, b Group) int { return cmp.Compare(c.unitsOf(&a), c.unitsOf(&b)) })
	c.share = c.shapeOfShare(&largest).uniformShare(c.unitsOf(&largest), len(c.shares))
	if elastic {
		c.share.nodesMin, c.share.nodesMax = c.shape.nodesMin, max(c.shape.nodesMin, min(c.shape.nodesMax, c.share.nodesMax))
	}
	var required, all, inWholeBlocks []int
	for i := range c.shares {
		n := c.nodeOf(&c.shares[i])
		lostInBlock := func(g Group) bool { return c.nodeOf(&g) != nil && c.nodeOf(&g).Block == n.Block }
		switch {
		case c.isRequired(&c.shares[i]):
			required = append(required, n.slot)
		case n == nil || !c.survivors[n.slot]:
		case slices.ContainsFunc(c.lost, lostInBlock):
			all = append(all, n.slot)
		default:
			all, inWholeBlocks = append(all, n.slot), append(inWholeBlocks, n.slot)
		}
	}
	canJoin := func(_ *classShape, slot int) uint32 { return uint32(boolInt(c.canJoin(x.nodes[slot], &largest))) }
	preference := c.ledger.preference(c.share)
	survivorsFirst := func(slot int) uint64 { return uint64(boolInt(!c.survivors[slot]))<<63 | preference(slot) }
	for _, staying := range [][]int{all, inWholeBlocks, nil} {
		c.share.include = slices.Concat(required, staying)
		if len(c.share.include) > int(c.share.nodesMax) {
			continue
		}
		if c.picks = x.arrange(c.share, open, canJoin, survivorsFirst, c.ledger.now); c.picks != nil {
			return true
		}
	}
	return false
}

// canJoin reports whether a node survived, or can hold the component's largest share as a spare or as a free node.
func (c *relocation) canJoin(n *node, largest *Group) bool {
	if c.survivors[n.slot] {
		return true
	}
	if i := c.spareOn(n); i >= 0 {
		return c.covers(&c.spares[i], largest)
	}
	return !c.isRuledOut(n, c.requestOf(largest).Exclude) && !c.isClosed(n.slot) && c.search.capacity(n.slot, c.share) > 0
}

func (r *replacer) spareOn(n *node) int {
	return slices.IndexFunc(r.spares, func(g Group) bool { return g.Nodes[0] == n.ID })
}

// take returns the shares on the picked nodes. Survivors that stay keep their ranks, unless that would tear segments apart.
func (c *relocation) take() (moved []Group) {
	stays := map[int]bool{}
	var joining []int
	for _, p := range c.picks {
		if stays[p.slot] = c.survivors[p.slot]; !stays[p.slot] {
			joining = append(joining, p.slot)
		}
	}
	slices.Sort(joining)
	for _, share := range c.shares {
		if n := c.nodeOf(&share); n != nil && stays[n.slot] {
			moved = append(moved, share)
		} else if len(joining) > 0 {
			moved, joining = append(moved, c.moveShare(&share, c.ledger.idx.nodes[joining[0]])), joining[1:]
		}
	}
	if c.share.constraints.segment > 0 {
		slices.SortFunc(moved, func(a, b Group) int { return c.nodeOf(&a).slot - c.nodeOf(&b).slot })
	}
	return moved
}

func (c *relocation) moveShare(share *Group, n *node) Group {
	if i := c.spareOn(n); i >= 0 {
		return c.takeSpare(i, share)
	}
	return c.takeNode(n, c.shapeOfShare(share), share)
}
