package sched

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/muster-hpc/muster/proto/constraint"
)

// arranger chooses nodes that have to fit each other: in segments, at few switches, side by side, or some of them with something that others need not
// have. It looks at every node that has room, which is why jobs that ask for none of this do not come here.
type arranger struct {
	x *index
	s *classShape
	a *constraints
	// units is what each slot takes; 0: it can't be part.
	units []uint32
	// order has a number for each slot: the lowest is preferred.
	order func(slot int) uint64
	at    Time
	// must has the slots that must be part.
	must bitset
}

// switchTries bounds the sets of switches that are tried for one job. The largest sets come first, and usually suffice.
const switchTries = 256

// arrange chooses nodes for a shape that asks for arranged nodes. from has the slots that may take part, units says how many units each takes then. The
// choice is the same whenever it is made from the same.
func (x *index) arrange(s *classShape, from bitset, units func(s *classShape, slot int) uint32, order func(slot int) uint64, at Time) []pick {
	if s.parts != nil {
		return x.gather(s, from, units, order, at)
	}
	g := &arranger{x: x, s: s, a: s.constraints, units: make([]uint32, len(x.nodes)), order: order, at: at, must: newBitset(len(x.nodes))}
	for _, slot := range s.include {
		g.must.set(slot)
	}
	for w, word := range s.constraints.union() {
		for word &= from[w]; word != 0; word &= word - 1 {
			slot := w<<6 + bits.TrailingZeros64(word)
			g.units[slot] = units(s, slot)
		}
	}
	for _, set := range s.constraints.sets {
		var slots []int
		set.each(func(slot int) bool {
			if g.units[slot] > 0 {
				slots = append(slots, slot)
			}
			return true
		})
		if picks := g.in(slots); picks != nil {
			return picks
		}
	}
	return nil
}

// in chooses of the slots of a set.
func (g *arranger) in(slots []int) []pick {
	switch {
	case len(slots) < int(g.s.nodesMin) || !g.hasAll(slots):
		return nil
	case g.a.partOf != nil:
		return g.inFewParts(slots)
	}
	return g.inAnyParts(slots)
}

// inAnyParts is in for slots of which the network's rule allows any choice.
func (g *arranger) inAnyParts(slots []int) []pick {
	switch {
	case g.s.spared > 0:
		return g.besideSpares(slots)
	case g.a.contiguous:
		return g.sideBySide(slots)
	case g.bounded():
		return g.atSwitches(slots)
	}
	return g.choose(slots)
}

func (g *arranger) bounded() bool { return g.a.switches > 0 && g.at < g.a.until }

// hasAll tells whether the nodes that must be part are among slots.
func (g *arranger) hasAll(slots []int) bool {
	n := 0
	for _, slot := range slots {
		n += boolInt(g.must.has(slot))
	}
	return n == len(g.s.include)
}

// choose takes the preferred nodes with regard to segments and to what is counted. It reorders slots.
func (g *arranger) choose(slots []int) []pick {
	slices.SortStableFunc(slots, func(a, b int) int {
		c := cmp.Compare(boolInt(g.must.has(b)), boolInt(g.must.has(a)))
		if c == 0 && g.s.units > 1 && (g.a.segment > 0 || g.a.seats != nil) {
			c = cmp.Compare(g.units[b], g.units[a]) // The roomiest: so few nodes do.
		}
		if c == 0 && g.order != nil {
			c = cmp.Compare(g.order(a), g.order(b))
		}
		return cmp.Or(c, cmp.Compare(a, b))
	})
	if g.a.segment > 0 {
		return g.segments(slots)
	}
	if g.a.seats != nil && !g.seat(slots) {
		return nil
	}
	picks := make([]pick, len(slots))
	for i, slot := range slots {
		picks[i] = pick{slot: slot, units: g.units[slot]}
	}
	if g.a.seats == nil && g.s.units > 1 {
		return chooseUnits(&g.s.shape, picks, len(g.s.include), func(slot int) int32 { return g.x.base.cpus[slot] }, new([]int))
	}
	return g.cut(picks, g.leastSeated(slots))
}

// cut takes as many of the picks in their order as the job gets, least of them at any rate.
func (g *arranger) cut(picks []pick, least int) []pick {
	low, high := max(int(g.s.nodesMin), least), min(int(g.s.nodesMax), len(picks))
	if low > high {
		return nil
	}
	if g.s.units <= 1 {
		for i := range picks {
			picks[i].units = g.s.units
		}
		return picks[:high]
	}
	sum := uint64(0)
	for i, c := range picks {
		if sum += uint64(c.units); i+1 >= low && i < high && sum >= uint64(g.s.units) {
			return picks[:i+1]
		}
	}
	return nil
}

// seat puts the slots that fill the counts behind those that must be part, before all others. false if the counts can't be filled.
func (g *arranger) seat(slots []int) bool {
	seats := constraint.NewSeats(g.a.seats)
	for _, slot := range slots[:len(g.s.include)] {
		seats.Take(uint(g.a.signs[slot]))
	}
	next := len(g.s.include)
	for i := next; i < len(slots) && seats.Left() > 0; i++ {
		if seats.Take(uint(g.a.signs[slots[i]])) {
			slot := slots[i]
			copy(slots[next+1:i+1], slots[next:i])
			slots[next] = slot
			next++
		}
	}
	return seats.Left() == 0
}

// leastSeated is how many of the first slots are needed to fill the counts and to have all that must be part.
func (g *arranger) leastSeated(slots []int) int {
	seats := constraint.NewSeats(g.a.seats)
	n := 0
	for ; n < len(slots) && seats.Left() > 0; n++ {
		seats.Take(uint(g.a.signs[slots[n]]))
	}
	return max(n, len(g.s.include))
}

// stack is the nodes of a block, best first, and how many segments of them are taken.
type stack struct {
	picks []pick
	taken int
}

// segments takes whole segments, each of one block: the smallest block that has room for what is left, so that large ones stay whole, or
// else all of the largest.
func (g *arranger) segments(slots []int) []pick {
	size := g.a.segment
	var stacks []*stack
	byBlock := map[int32]*stack{}
	must := map[int32]int{}
	for i, slot := range slots {
		block := g.x.blocks[slot]
		if block < 0 {
			if i < len(g.s.include) {
				return nil
			}
			continue
		}
		if byBlock[block] == nil {
			byBlock[block] = &stack{}
			stacks = append(stacks, byBlock[block])
		}
		if i < len(g.s.include) {
			must[block]++
		}
		byBlock[block].picks = append(byBlock[block].picks, pick{slot: slot, units: g.units[slot]})
	}
	taken, room := 0, 0
	for block, n := range must {
		s := byBlock[block]
		if s.taken = (n + size - 1) / size; s.taken*size > len(s.picks) {
			return nil
		}
		taken += s.taken
	}
	for _, s := range stacks {
		room += len(s.picks) / size
	}
	low, high := (int(g.s.nodesMin)+size-1)/size, min(int(g.s.nodesMax)/size, room)
	if low > high || taken > high {
		return nil
	}
	if g.s.units > 1 {
		return g.roomiest(stacks, taken, low, high)
	}
	for left := high - taken; left > 0; {
		var best *stack
		for _, s := range stacks {
			free := len(s.picks)/size - s.taken
			if free > 0 && (best == nil || better(free, len(best.picks)/size-best.taken, left)) {
				best = s
			}
		}
		n := min(left, len(best.picks)/size-best.taken)
		best.taken += n
		left -= n
	}
	return g.taken(stacks)
}

// better tells whether room for a segments suits better than room for b where so many are left to place.
func better(a, b, left int) bool {
	if (a >= left) != (b >= left) {
		return a >= left
	}
	return a >= left && a < b || a < left && a > b
}

// roomiest takes the fewest segments that hold all units.
func (g *arranger) roomiest(stacks []*stack, taken, low, high int) []pick {
	sum := uint64(0)
	of := func(s *stack, i int) (n uint64) {
		for _, c := range s.picks[i*g.a.segment : (i+1)*g.a.segment] {
			n += uint64(c.units)
		}
		return n
	}
	for _, s := range stacks {
		for i := range s.taken {
			sum += of(s, i)
		}
	}
	for ; taken < low || sum < uint64(g.s.units); taken++ {
		var best *stack
		most := uint64(0)
		for _, s := range stacks {
			if (s.taken+1)*g.a.segment <= len(s.picks) {
				if n := of(s, s.taken); best == nil || n > most {
					best, most = s, n
				}
			}
		}
		if best == nil || taken == high {
			return nil
		}
		best.taken++
		sum += most
	}
	return g.taken(stacks)
}

func (g *arranger) taken(stacks []*stack) []pick {
	var picks []pick
	for _, s := range stacks {
		picks = append(picks, s.picks[:s.taken*g.a.segment]...)
	}
	if g.s.units <= 1 {
		for i := range picks {
			picks[i].units = g.s.units
		}
	}
	return picks
}

// atSwitches chooses nodes at few leaf switches: as few as do, and of these the smallest that suffice.
func (g *arranger) atSwitches(slots []int) []pick {
	at := map[int32][]int{}
	var leaves []int32
	for _, slot := range slots {
		leaf := g.x.leaves[slot]
		if leaf < 0 {
			continue
		}
		if at[leaf] == nil {
			leaves = append(leaves, leaf)
		}
		at[leaf] = append(at[leaf], slot)
	}
	slices.SortStableFunc(leaves, func(a, b int32) int { return cmp.Compare(len(at[a]), len(at[b])) })
	most := min(g.a.switches, len(leaves))
	tries := 0
	try := func(chosen []int32) []pick {
		var some []int
		for _, leaf := range chosen {
			some = append(some, at[leaf]...)
		}
		if len(some) < int(g.s.nodesMin) || !g.hasAll(some) {
			return nil
		}
		tries++
		return g.choose(some)
	}
	for n := 1; n <= most; n++ {
		largest := leaves[len(leaves)-n+1:]
		for _, leaf := range leaves[:len(leaves)-n+1] {
			if picks := try(append(slices.Clone(largest), leaf)); picks != nil {
				return picks
			}
		}
	}
	// The largest together do not suffice, or others are needed: by what nodes have, or because some must be part.
	var next func(chosen []int32, from int) []pick
	next = func(chosen []int32, from int) []pick {
		if picks := try(chosen); picks != nil || len(chosen) == most {
			return picks
		}
		for i := from; i < len(leaves) && tries < switchTries; i++ {
			if picks := next(append(slices.Clone(chosen), leaves[i]), i+1); picks != nil {
				return picks
			}
		}
		return nil
	}
	if g.s.units <= 1 && len(g.s.include) == 0 && g.a.segment == 0 && g.a.seats == nil {
		return nil
	}
	return next(nil, 0)
}

// sideBySide chooses nodes that follow one another by name: of the shortest row that is long enough.
func (g *arranger) sideBySide(slots []int) []pick {
	in := newBitset(len(g.x.nodes))
	for _, slot := range slots {
		in.set(slot)
	}
	var rows [][]int
	row := []int(nil)
	for _, slot := range g.x.names {
		if in.has(int(slot)) {
			row = append(row, int(slot))
		} else if row != nil {
			rows, row = append(rows, row), nil
		}
	}
	if row != nil {
		rows = append(rows, row)
	}
	slices.SortStableFunc(rows, func(a, b []int) int { return cmp.Compare(len(a), len(b)) })
	low, high := int(g.s.nodesMin), min(int(g.s.nodesMax), len(rows[len(rows)-1]))
	step := -1
	if g.s.units > 1 { // The fewest nodes that hold them; otherwise as many as it may have.
		step, low, high = 1, high, low
	}
	for n := high; n*step <= low*step; n += step {
		for _, row := range rows {
			for i := 0; i+n <= len(row); i++ {
				if picks := g.all(row[i : i+n]); picks != nil {
					return picks
				}
			}
		}
	}
	return nil
}

// all takes exactly these nodes, or none.
func (g *arranger) all(slots []int) []pick {
	if !g.hasAll(slots) {
		return nil
	}
	if g.bounded() {
		at := map[int32]bool{}
		for _, slot := range slots {
			at[g.x.leaves[slot]] = true
		}
		if len(at) > g.a.switches || at[-1] {
			return nil
		}
	}
	exact := *g
	shape := *g.s
	shape.nodesMin, shape.nodesMax = uint32(len(slots)), uint32(len(slots))
	exact.s = &shape
	return exact.choose(slices.Clone(slots))
}
