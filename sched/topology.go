package sched

import (
	"math/bits"
	"slices"
)

// visitClosest visits candidates so that the first ones are close in the network and large areas stay whole. It begins
// in the smallest area that has enough candidates, and goes block by block or switch by switch. missing returns how
// many nodes are still needed.
func (ns *nodeSearch) visitClosest(s *classShape, candidates bitset, least amount, missing func() int, visit slotVisitor) {
	x := ns.idx
	if len(x.bases) == 0 {
		ns.visitTightest(s, candidates, least, visit)
		return
	}
	rest := slices.Clone(candidates)
	rest.subtract(x.degraded) // They come last, wherever they are.
	inside := x.smallestAreaWith(rest, missing())
	batch := newBitset(len(x.nodes))
	for {
		base := x.bestBaseArea(rest, inside, missing())
		if base == nil && inside == nil {
			break
		}
		if base == nil {
			inside = nil
			continue
		}
		clear(batch)
		for w := base.first; w < base.last; w++ {
			batch[w] = rest[w] & base.slots[w]
			rest[w] &^= base.slots[w]
		}
		ns.fitter.work += len(x.bases) / 8
		if !ns.visitByFreeGPUs(s, batch, least, visit) {
			return
		}
	}
	for w := range rest { // What is left has no place in the network, or is degraded.
		rest[w] |= candidates[w] & x.degraded[w]
	}
	ns.visitTightest(s, rest, least, visit)
}

// bestBaseArea returns the block or leaf switch whose number of the slots best suits the missing nodes; nil if none has
// any. If inside is not nil, only those that overlap it count.
func (f *facts) bestBaseArea(slots bitset, inside *area, missing int) (best *area) {
	bestCount := 0
	for i := range f.bases {
		base := &f.bases[i]
		if inside != nil && !base.overlaps(inside) {
			continue
		}
		if n := base.countIn(slots); n > 0 && (best == nil || better(n, bestCount, missing)) {
			best, bestCount = base, n
		}
	}
	return best
}

func (a *area) overlaps(b *area) bool {
	for w := max(a.first, b.first); w < min(a.last, b.last); w++ {
		if a.slots[w]&b.slots[w] != 0 {
			return true
		}
	}
	return false
}

// smallestAreaWith returns the area with the fewest of the slots that has enough of them; nil if none has.
func (f *facts) smallestAreaWith(slots bitset, enough int) (best *area) {
	fewest := 0
	for i := range f.areas {
		a := &f.areas[i]
		if n := a.countIn(slots); n >= enough && (best == nil || n < fewest) {
			best, fewest = a, n
		}
	}
	return best
}

// idleNodeInFullestArea returns a good idle node in the block or leaf switch with the fewest idle nodes, so that the
// others stay whole. It returns fallback if no area has one.
func (ns *nodeSearch) idleNodeInFullestArea(fallback int, good func(slot int) bool) int {
	best, fewest := fallback, 0
	for i := range ns.idx.bases {
		base := &ns.idx.bases[i]
		idle := base.countIn(ns.free.idle)
		if idle == 0 || (fewest > 0 && idle >= fewest) {
			continue
		}
		if slot, found := base.firstIn(ns.free.idle, good); found {
			best, fewest = slot, idle
		}
	}
	return best
}

// firstIn returns the area's first good slot of a set.
func (a *area) firstIn(set bitset, good func(slot int) bool) (int, bool) {
	for w := a.first; w < a.last; w++ {
		for word := a.slots[w] & set[w]; word != 0; word &= word - 1 {
			if slot := w<<6 + bits.TrailingZeros64(word); good(slot) {
				return slot, true
			}
		}
	}
	return 0, false
}
