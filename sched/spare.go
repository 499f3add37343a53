package sched

import (
	"slices"
	"sort"
)

// sparesFor is the number of spares of a job that runs on so many nodes.
func (s *shape) sparesFor(nodes int) int {
	return int(s.spares) + (nodes*int(s.sparePercent)+99)/100
}

// fewest is the least number of nodes that could do.
func (s *classShape) fewest() uint32 {
	if s.units == 0 || s.largest == 0 {
		return s.nodesMin
	}
	return min(max(s.nodesMin, (s.units+s.largest-1)/s.largest), s.nodesMax)
}

// inAll returns the shape with its spares as nodes like the others, to see whether and when there is room for all.
func (s *classShape) inAll() *classShape {
	nodes := s.fewest()
	n := uint32(s.sparesFor(int(nodes)))
	if n == 0 {
		return s
	}
	all := *s
	all.demand = nil
	all.spares, all.sparePercent, all.spared = 0, 0, n
	all.asks = s.asks.loose() // Spares need not be in segments or side by side.
	if s.units > 0 {
		all.units += n * dealt(s.units, nodes, 0)
	}
	all.nodesMin, all.nodesMax = nodes+n, s.nodesMax+n
	return &all
}

// each returns the shape of so many further nodes, of which each can have this number of units. Nodes that the job must have are among
// those that it has.
func (s *classShape) each(units uint32, nodes int) *classShape {
	one := *s
	one.demand, one.uneven = nil, nil
	one.fixed, one.units, one.unit, one.maxUnits = s.share(units), 0, amount{}, 0
	one.spares, one.sparePercent, one.include = 0, 0, nil
	one.nodesMin, one.nodesMax = uint32(nodes), uint32(nodes)
	return &one
}

// withSpares finds the spares of a job besides the nodes that were picked for it. Each can take the place of any of them. It returns both, and
// false if there are not enough.
func (p *pass) withSpares(s *classShape, picks []pick, end Time) (own, spares []pick, ok bool) {
	n := s.sparesFor(len(picks))
	if n == 0 {
		return picks, nil, true
	}
	own = slices.Clone(picks) // The next search uses their memory.
	most := uint32(0)
	if s.units > 0 {
		most = slices.Max(spreadOver(&s.shape, own))
	}
	further := s.each(most, n)
	further.exclude = slices.Clone(s.exclude)
	further.asks = s.asks.forSpares(own)
	for _, c := range own {
		further.exclude = append(further.exclude, c.slot)
	}
	spares = p.search(further, end)
	if spares == nil {
		return nil, nil, false
	}
	for i := range spares {
		spares[i].units = most
	}
	slices.SortFunc(spares, func(a, b pick) int { return a.slot - b.slot })
	return own, spares, true
}

// lessForSpares returns a range of nodes cut to the most, below a number, beside which there are spares; nil if there is no such number.
func (p *pass) lessForSpares(s *classShape, below int, end Time) *classShape {
	if s.units > 0 {
		return nil // It has as few as will do.
	}
	fewer := *s
	n := sort.Search(below-int(s.nodesMin), func(i int) bool {
		fewer.nodesMax = s.nodesMin + uint32(i)
		picks := p.search(&fewer, end)
		if picks == nil {
			return false // too few for a segment
		}
		_, _, ok := p.withSpares(&fewer, picks, end)
		return !ok
	})
	if n == 0 {
		return nil
	}
	fewer.nodesMax = s.nodesMin + uint32(n) - 1
	return &fewer
}
