package localsets

import (
	"cmp"
	"fmt"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// part is never changed once it is made.
type part = *nodev1.LocalPart

// setID names a set. The zero value is before all others.
type setID struct {
	attempt uint32
	step    uint64
}

func setOf(p part) setID { return setID{p.GetAttempt(), p.GetStep()} }

// compare puts older sets first. A later attempt's set is newer whatever its step, because that attempt may have been rolled back.
func (s setID) compare(other setID) int {
	return cmp.Or(cmp.Compare(s.attempt, other.attempt), cmp.Compare(s.step, other.step))
}

func compareParts(a, b part) int {
	return cmp.Or(setOf(a).compare(setOf(b)), cmp.Compare(a.GetSlot(), b.GetSlot()))
}

// findPart returns nil if the parts lack that of a slot in a set.
func findPart(parts []part, set setID, slot uint32) part {
	for _, p := range parts {
		if setOf(p) == set && p.GetSlot() == slot {
			return p
		}
	}
	return nil
}

// partName is the name of a part's directory, and its name in a request.
func partName(set setID, slot uint32) string {
	return fmt.Sprintf("%d.%d.%d", set.attempt, set.step, slot)
}

func nameOf(p part) string { return partName(setOf(p), p.GetSlot()) }

// holderOf returns the slot that copies a slot's parts. Neighbouring slots tend to share a block and fail together, so it is the opposite one.
func holderOf(slot, slots uint32) uint32 { return (slot + slots/2) % slots }

// wardOf inverts holderOf.
func wardOf(holder, slots uint32) uint32 { return (holder + slots - slots/2) % slots }
