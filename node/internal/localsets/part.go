package localsets

import (
	"cmp"
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// part is never changed once it is made.
type part = *nodev1.LocalPart

// setID names a set. The zero value is before all others.
type setID struct {
	attempt, branch uint32
	step            uint64
}

func setOf(p part) setID { return setID{p.GetAttempt(), p.GetBranch(), p.GetStep()} }

// pointOf is a part's set as the controllers know it.
func pointOf(p part) *apiv1.ResumePoint {
	return &apiv1.ResumePoint{Attempt: p.Attempt, Branch: p.Branch, Step: p.Step, SaveTime: p.SaveTime}
}

// compare puts older sets first. A set of a later attempt or branch is newer whatever its step.
func (s setID) compare(other setID) int {
	return cmp.Or(cmp.Compare(s.attempt, other.attempt), cmp.Compare(s.branch, other.branch), cmp.Compare(s.step, other.step))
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
	if set.branch > 0 {
		return fmt.Sprintf("%d.%d.%d.%d", set.attempt, set.step, slot, set.branch)
	}
	return fmt.Sprintf("%d.%d.%d", set.attempt, set.step, slot)
}

func nameOf(p part) string { return partName(setOf(p), p.GetSlot()) }
