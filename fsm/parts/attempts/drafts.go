package attempts

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// drafts are the lists with an element for each node that the reports of one log entry change. Stored records are immutable, so a change
// copies its list. But nobody sees the state between two commands of an entry, so the reports of a wide job can share one copy.
//
// Invariant: a draft is only in the newest version of its record. Code that runs for a report neither stores one of these lists in
// another field nor loops over it while it confirms nodes.
type drafts struct {
	unaccounted, unreported draft[uint32]
	kept                    draft[*apiv1.Leftover]
	exits                   draft[*apiv1.TaskExit]
}

// BeginDrafts is called before each command. Only a report that follows on another one in its entry may change that one's drafts.
func (m *Manager) BeginDrafts(followsReport, isReport bool) {
	d := &m.drafts
	if !followsReport || !isReport {
		*d = drafts{}
	}
	d.unaccounted.isOpen, d.unreported.isOpen, d.kept.isOpen, d.exits.isOpen = isReport, isReport, isReport, isReport
}

// draft is the list that was last copied.
type draft[T any] struct {
	list   []T
	isOpen bool
}

// replace returns a list with other elements in place of list[from:to]. It changes the list itself only if that is the draft.
func (d *draft[T]) replace(list []T, from, to int, with ...T) []T {
	if isDraft := d.isOpen && len(list) > 0 && len(d.list) == len(list) && &d.list[0] == &list[0]; isDraft {
		d.list = slices.Replace(list, from, to, with...)
	} else {
		d.list = slices.Concat(list[:from], with, list[to:])
	}
	return d.list
}

// without returns a list of nodes without one of them.
func without(d *draft[uint32], nodes []uint32, node uint32) []uint32 {
	for i := slices.Index(nodes, node); i >= 0; i = slices.Index(nodes, node) {
		nodes = d.replace(nodes, i, i+1)
	}
	return nodes
}
