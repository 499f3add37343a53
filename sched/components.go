package sched

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// A heterogeneous job has a shape for each component. Its own shape asks of each node what all components ask at least, so that everything that only
// narrows the choice works on it; who chooses nodes, or says what a node gives, asks the components.

// componentsOf makes the shape of a heterogeneous job out of those of its components.
func (inv *inventory) componentsOf(j *job, part *partition) classShape {
	s := classShape{part: part}
	s.whole, s.memoryAll, s.user = true, true, j.Request.ExclusiveUser
	s.fixed = amount{tasks: maxInAll, cpus: maxInAll, gpus: maxInAll, memory: 1 << 62}
	for i := range j.Request.Components {
		request, own := j.Request.Components[i], part
		request.ExclusiveUser = s.user
		if request.Partition != "" {
			if own = inv.partitions[request.Partition]; own == nil {
				s.never = Reason{BadConstraints, fmt.Sprintf("there is no partition %s any more", request.Partition)}
				return s
			}
			own = inv.narrowed(own, part.within)
			s.reach = slices.Clone(s.slots())
			for w := range s.reach {
				s.reach[w] |= own.slots[w]
			}
		}
		c := inv.shapeFor(j.withRequest(request), own)
		if c.never.Code == BadConstraints { // Permanent: outranks what other components wait for.
			s.never = c.never
			return s
		}
		s.never = cmp.Or(s.never, c.never)
		if c.never.Code != None && !c.lacksOnlyNodes() {
			continue
		}
		if c.constraints == nil {
			c.constraints = &constraints{sets: []bitset{own.slots}}
		}
		least := c.least()
		s.fixed = amount{min(s.fixed.tasks, least.tasks), min(s.fixed.cpus, least.cpus), min(s.fixed.gpus, least.gpus), min(s.fixed.memory, least.memory)}
		s.whole, s.memoryAll = s.whole && c.whole, s.memoryAll && c.memoryAll
		s.nodesMin, s.nodesMax = s.nodesMin+c.nodesMin, s.nodesMax+c.nodesMax
		s.parts = append(s.parts, c)
	}
	if len(s.parts) < len(j.Request.Components) {
		return s
	}
	if part.MaxNodes > 0 && s.nodesMin > part.MaxNodes && s.reach == nil {
		s.never = Reason{PartitionNodeLimit, fmt.Sprintf("asks for %d nodes; partition %s allows %d", s.nodesMin, part.Name, part.MaxNodes)}
		return s
	}
	s.largest = 1
	s.constraints = &constraints{sets: []bitset{s.slots()}, joint: true}
	if s.never.Code == None {
		s.never = inv.possible(&s)
	}
	return s
}

// of is the shape for which a node was picked.
func (s *classShape) of(component uint32) *classShape {
	if int(component) < len(s.parts) {
		return &s.parts[component]
	}
	return s
}

// ranked sorts picks into the order of ranks, and returns how many units each node gets.
func (s *classShape) ranked(picks []pick) []uint32 {
	slices.SortFunc(picks, func(a, b pick) int { return cmp.Or(cmp.Compare(a.component, b.component), cmp.Compare(a.slot, b.slot)) })
	if s.parts == nil {
		return spreadOver(&s.shape, picks)
	}
	var units []uint32
	for i := range s.parts {
		from := len(units)
		to := from
		for to < len(picks) && int(picks[to].component) == i {
			to++
		}
		units = append(units, spreadOver(&s.parts[i].shape, picks[from:to])...)
	}
	return units
}

// componentTries bounds how often nodes are chosen for a component, for each of them. It covers all orders of four components.
const componentTries = 24

// gather chooses nodes for all components, each of its own: first for those that have the least choice, and of their nodes those that fewest others
// could use.
func (x *index) gather(s *classShape, from bitset, units func(s *classShape, slot int) uint32, order func(slot int) uint64, at Time) []pick {
	takes := make([][]uint32, len(s.parts))
	spare := make([]int, len(s.parts)) // choice beyond what is needed
	wanted := make([]uint64, len(x.nodes))
	for i := range s.parts {
		part := &s.parts[i]
		takes[i] = make([]uint32, len(x.nodes))
		spare[i] = -int(part.nodesMin)
		for w, word := range part.constraints.union() {
			for word &= from[w]; word != 0; word &= word - 1 {
				slot := w<<6 + bits.TrailingZeros64(word)
				if slices.Contains(part.exclude, slot) {
					continue
				}
				if takes[i][slot] = units(part, slot); takes[i][slot] > 0 {
					spare[i]++
					wanted[slot]++
				}
			}
		}
		if spare[i] < 0 {
			return nil
		}
	}
	preferred := func(slot int) uint64 {
		n := wanted[slot] << 56
		if order != nil {
			n |= order(slot) >> 8
		}
		return n
	}
	turns := make([]int, len(s.parts))
	for i := range turns {
		turns[i] = i
	}
	slices.SortStableFunc(turns, func(a, b int) int { return cmp.Compare(spare[a], spare[b]) })
	g := gathering{x: x, s: s, takes: takes, preferred: preferred, at: at}
	picks := g.serve(turns, from)
	if picks == nil { // One with a range may have taken what others need.
		g.tries, g.fewest = 0, true
		picks = g.serve(turns, from)
	}
	if picks == nil {
		g.tries = 0
		picks = g.yield(turns, from, from)
	}
	return picks
}

// gathering is one search of gather.
type gathering struct {
	x         *index
	s         *classShape
	takes     [][]uint32 // units by component and slot
	preferred func(slot int) uint64
	at        Time
	tries     int
	// fewest: components with a range of nodes take its lower end.
	fewest bool
}

// choose picks nodes for a component among some of the free ones, and returns what is free then; nil if there are none or the tries are used up.
func (g *gathering) choose(i int, free, among bitset) (picks []pick, left bitset) {
	if g.tries++; g.tries > componentTries*len(g.s.parts) {
		return nil, nil
	}
	part := g.s.parts[i]
	if g.fewest && part.units <= 1 {
		part.nodesMax = part.nodesMin
	}
	picks = slices.Clone(g.x.arrange(&part, among, func(_ *classShape, slot int) uint32 { return g.takes[i][slot] }, g.preferred, g.at))
	left = slices.Clone(free)
	for n := range picks {
		picks[n].component = uint32(i)
		left.clear(picks[n].slot)
	}
	return picks, left
}

// serve lets the components have their first choice, in one order after the other.
func (g *gathering) serve(turns []int, free bitset) []pick {
	if len(turns) == 0 {
		return []pick{}
	}
	for k, i := range turns {
		picks, left := g.choose(i, free, free)
		if picks == nil {
			return nil // Nor does it have enough after others.
		}
		if others := g.serve(slices.Delete(slices.Clone(turns), k, k+1), left); others != nil {
			return append(picks, others...)
		}
	}
	return nil
}

// yield is for components whose first choices stand in each other's way in any order: the first does without one of its nodes after the other.
func (g *gathering) yield(turns []int, free, among bitset) []pick {
	if len(turns) == 0 {
		return []pick{}
	}
	picks, left := g.choose(turns[0], free, among)
	if picks == nil {
		return nil
	}
	if others := g.yield(turns[1:], left, left); others != nil {
		return append(picks, others...)
	}
	for _, c := range picks[:min(len(picks), componentTries)] {
		fewer := slices.Clone(among)
		fewer.clear(c.slot)
		if all := g.yield(turns, free, fewer); all != nil {
			return all
		}
	}
	return nil
}

// needs describes what each component asks for.
func (s *classShape) needs() string {
	var words []string
	for i := range s.parts {
		words = append(words, need(&s.parts[i]))
	}
	return strings.Join(words, " and ")
}
