// Package publication compares what the controllers and a node know of an attempt's publications of outputs.
//
// Each side keeps the revision of the newest publication in each incarnation. One revision would not do: a job that publishes again
// after a restore would hide the publication that the restore has lost.
//
// It is not meant for other programs.
package publication

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Lacks reports whether other has a publication that is newer than all of its incarnation in known.
func Lacks(known, other []*apiv1.Revision) bool {
	for _, revision := range other {
		covers := func(k *apiv1.Revision) bool {
			return k.GetIncarnation() == revision.GetIncarnation() && k.GetIndex() >= revision.GetIndex()
		}
		if !slices.ContainsFunc(known, covers) {
			return true
		}
	}
	return false
}

// Merge returns the newest revision of each incarnation in either list, oldest first. It changes neither list.
func Merge(known, other []*apiv1.Revision) []*apiv1.Revision {
	all := slices.Concat(known, other)
	slices.SortStableFunc(all, func(a, b *apiv1.Revision) int {
		return cmp.Or(cmp.Compare(a.GetIncarnation(), b.GetIncarnation()), cmp.Compare(b.GetIndex(), a.GetIndex()))
	})
	return slices.CompactFunc(all, func(a, b *apiv1.Revision) bool { return a.GetIncarnation() == b.GetIncarnation() })
}
