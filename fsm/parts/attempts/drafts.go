package attempts

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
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

// isReport reports whether a command tells what has become of nodes or their tasks. Such commands come for each node of a job.
func isReport(cmd *logv1.Command) bool {
	switch cmd.GetOp().(type) {
	case *logv1.Command_ReportTasks, *logv1.Command_FenceNode, *logv1.Command_JoinNode, *logv1.Command_UpdateNodes:
		return true
	default:
		return false
	}
}

// BeginDrafts is called before each command, with the one before it in its entry or nil. Only a report that follows on another one
// may change that one's drafts.
func (m *Manager) BeginDrafts(previous, cmd *logv1.Command) {
	d, isOpen := &m.drafts, isReport(cmd)
	if !isOpen || !isReport(previous) {
		*d = drafts{}
	}
	d.unaccounted.isOpen, d.unreported.isOpen, d.kept.isOpen, d.exits.isOpen = isOpen, isOpen, isOpen, isOpen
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
	for from := 0; ; {
		i := slices.Index(nodes[from:], node)
		if i < 0 {
			return nodes
		}
		from += i
		nodes = d.replace(nodes, from, from+1)
	}
}
