package checkpoint

import (
	"cmp"
	"fmt"
	"iter"
	"path"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job may commit a directory and also checkpoints inside it. Removing the outer one removes the inner ones, and removing an inner
// one damages the outer one.

// keepNested keeps what contains a kept entry, and what is part of an entry that is pinned or would be resumed from.
func keepNested(saves []*save, resumed []*apiv1.Checkpoint) {
	protected := map[string]bool{}
	for _, s := range saves {
		if s.entry.GetPinned() || AwaitsEvaluation(s.entry) || (len(resumed) > 0 && s.entry == resumed[0]) {
			protected[s.entry.GetPath()] = true
		}
	}
	keptInside := map[string]string{}
	for _, s := range saves {
		for dir := range directoriesAbove(s.entry.GetPath()) {
			if protected[dir] {
				s.kept = cmp.Or(s.kept, fmt.Sprintf("it is part of %s, which is kept", dir))
			}
		}
		for dir := range directoriesAbove(s.entry.GetPath()) {
			if s.kept != "" {
				keptInside[dir] = s.entry.GetPath()
			}
		}
	}
	for _, s := range saves {
		if inner := keptInside[s.entry.GetPath()]; inner != "" {
			s.kept = cmp.Or(s.kept, fmt.Sprintf("it contains %s, which is kept", inner))
		}
	}
}

// directoriesAbove yields the directories that contain a clean path, the nearest first.
func directoriesAbove(p string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for dir := path.Dir(p); dir != p && yield(dir); p, dir = dir, path.Dir(dir) {
		}
	}
}

// InRemovalOrder returns the entries with those last that lie inside another one. Removing such an entry first would change the outer
// checkpoint's files, and a checkpoint whose files have changed is never removed.
func InRemovalOrder(entries []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	listed := map[string]bool{}
	for _, c := range entries {
		listed[c.GetPath()] = true
	}
	depths := map[*apiv1.Checkpoint]int{}
	for _, c := range entries {
		for dir := range directoriesAbove(c.GetPath()) {
			if listed[dir] {
				depths[c]++
			}
		}
	}
	ordered := slices.Clone(entries)
	slices.SortStableFunc(ordered, func(a, b *apiv1.Checkpoint) int { return cmp.Compare(depths[a], depths[b]) })
	return ordered
}

// CheckNesting returns an error if removing an entry on request would remove or damage another checkpoint of the ledger: one of another
// step inside it, or a nested one that is pinned or needed. needed is the entry that the job would resume from, or nil.
func CheckNesting(ledger []*apiv1.Checkpoint, entry, needed *apiv1.Checkpoint) error {
	for _, other := range ledger {
		if other == entry || other.GetPruned() {
			continue
		}
		isInner, isOuter := Within(other.GetPath(), entry.GetPath()), Within(entry.GetPath(), other.GetPath())
		relation := "contains"
		if isOuter {
			relation = "is part of"
		}
		switch {
		case !isInner && !isOuter:
		case AwaitsEvaluation(other):
			return fmt.Errorf("%s %s %s, whose evaluation has not ended: wait for that", entry.GetPath(), relation, other.GetPath())
		case other.GetPinned():
			return fmt.Errorf("%s %s %s, which is pinned: unpin that first", entry.GetPath(), relation, other.GetPath())
		case other == needed:
			return fmt.Errorf("%s %s %s, which the job would resume from: wait for a newer checkpoint or the job's end",
				entry.GetPath(), relation, other.GetPath())
		case isInner && other.GetStep() != entry.GetStep():
			return fmt.Errorf("%s contains %s, a checkpoint of step %d: remove the directory by hand if all of it should go",
				entry.GetPath(), other.GetPath(), other.GetStep())
		}
	}
	return nil
}
