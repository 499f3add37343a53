package store

import (
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/nodeevents"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// PutNode stores a node and emits the events of its change.
func (s *Store) PutNode(n *apiv1.Node) {
	old := s.State.Node(n.Number)
	s.State.PutNode(n)
	notify.NodeChanged(s.Tx, old, n)
	incidents.RecordNewFaults(s.Tx, old, n)
	nodeevents.Record(s.Tx, old, n)
	s.Observers.NodeStored(n)
}

// ChangeNode stores a changed node.
func (s *Store) ChangeNode(n *apiv1.Node, change func(*apiv1.Node)) *apiv1.Node {
	next := state.CopyNode(n)
	next.Revision = s.Revision
	change(next)
	if next.Resumes != n.Resumes {
		firsterrors.CloseReports(next)
	}
	s.PutNode(next)
	for _, observer := range s.Observers.Nodes {
		observer.NodeChanged(n, next)
	}
	return next
}

// FoldNames returns the names of nodes as a host list.
func (s *Store) FoldNames(nodes []uint32) string {
	names := make([]string, len(nodes))
	for i, number := range nodes {
		names[i] = s.State.Node(number).Spec.Name
	}
	return notation.Fold(names)
}
