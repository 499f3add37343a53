package sched

import (
	"slices"
	"sort"
)

// sparesFor returns the number of spare nodes of a job that runs on this many nodes.
func (s *shape) sparesFor(nodes int) int {
	return int(s.spares) + (nodes*int(s.sparePercent)+99)/100
}

// fewestNodes returns the smallest number of nodes that could hold the shape.
func (s *classShape) fewestNodes() uint32 {
	if s.units == 0 || s.largest == 0 {
		return s.nodesMin
	}
	return min(max(s.nodesMin, (s.units+s.largest-1)/s.largest), s.nodesMax)
}

// withSpares returns the shape with its spares counted among its nodes, to find out whether and when all fit.
func (s *classShape) withSpares() *classShape {
	nodes := s.fewestNodes()
	spares := uint32(s.sparesFor(int(nodes)))
	if spares == 0 {
		return s
	}
	all := *s
	all.demand = nil
	all.spares, all.sparePercent, all.spared = 0, 0, spares
	if s.units > 0 {
		all.unitsPerSpare = dealt(s.units, nodes, 0)
		all.units += spares * all.unitsPerSpare
	}
	all.nodesMin, all.nodesMax = nodes+spares, s.nodesMax+spares
	return &all
}

// besideSpares arranges only the job's own nodes of a shape from withSpares, because spares need not be in segments, at
// few switches or side by side. It takes the spares from the slots that are left.
func (g *arranger) besideSpares(slots []int) []pick {
	spares := g.s.spared
	if len(slots) < int(g.s.nodesMin) {
		return nil
	}
	bare, own := *g.s, *g
	bare.spared, bare.units = 0, bare.units-spares*bare.unitsPerSpare
	bare.nodesMin, bare.nodesMax = bare.nodesMin-spares, min(bare.nodesMax, uint32(len(slots)))-spares
	own.s = &bare
	picks := own.inAnyParts(slots)
	if picks == nil {
		return nil
	}
	isOwn := newBitset(len(g.x.nodes))
	for _, p := range picks {
		isOwn.set(p.slot)
	}
	wanted := len(picks) + int(spares)
	for _, slot := range slots {
		if len(picks) < wanted && !isOwn.has(slot) && g.units[slot] >= bare.unitsPerSpare {
			picks = append(picks, pick{slot: slot, units: bare.unitsPerSpare})
		}
	}
	if len(picks) < wanted {
		return nil
	}
	return picks
}

// uniformShare returns the shape of this many nodes that each take this many units. It has no required nodes.
func (s *classShape) uniformShare(units uint32, nodes int) *classShape {
	one := *s
	one.demand, one.uneven = nil, nil
	one.fixed, one.units, one.unit, one.maxUnits = s.share(units), 0, amount{}, 0
	one.floor = amount{}
	one.spares, one.sparePercent, one.include = 0, 0, nil
	one.nodesMin, one.nodesMax = uint32(nodes), uint32(nodes)
	return &one
}

// addSpares finds a job's spare nodes beside its picked nodes. Each spare can replace any picked node. It returns
// both lists, or false if there are too few spares.
func (f *fitter) addSpares(q *query, s *classShape, picks []pick) (own, spares []pick, ok bool) {
	count := s.sparesFor(len(picks))
	if count == 0 {
		return picks, nil, true
	}
	own = slices.Clone(picks) // The next search reuses their memory.
	largestShare := uint32(0)
	if s.units > 0 {
		largestShare = slices.Max(spreadOver(&s.shape, own))
	}
	spareShape := s.uniformShare(largestShare, count)
	spareShape.constraints = s.constraints.forSpares(own)
	spareShape.exclude = slices.Clone(s.exclude)
	for _, p := range own {
		spareShape.exclude = append(spareShape.exclude, p.slot)
	}
	spares = f.search(q, spareShape)
	if spares == nil {
		return nil, nil, false
	}
	for i := range spares {
		spares[i].units = largestShare
	}
	slices.SortFunc(spares, func(a, b pick) int { return a.slot - b.slot })
	return own, spares, true
}

// shrinkForSpares cuts a node range to the largest count below a bound that leaves enough spares; nil if there is none.
func (f *fitter) shrinkForSpares(q *query, s *classShape, below int) *classShape {
	if s.units > 0 {
		return nil // Such a shape already takes as few nodes as possible.
	}
	fewer := *s
	fitting := sort.Search(below-int(s.nodesMin), func(i int) bool {
		fewer.nodesMax = s.nodesMin + uint32(i)
		picks := f.search(q, &fewer)
		if picks == nil {
			return false // Too few for a segment.
		}
		_, _, ok := f.addSpares(q, &fewer, picks)
		return !ok
	})
	if fitting == 0 {
		return nil
	}
	fewer.nodesMax = s.nodesMin + uint32(fitting) - 1
	return &fewer
}
