package store

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Store is the command that is being applied, with the ways to change a record. It belongs to the goroutine that calls Apply.
type Store struct {
	txn.Tx
	// Reservations has only caches, which are no part of the state.
	Reservations reservations.Table
	Observers    Observers
	Budget       Budget
}

// Observers hear of each change at once. They only queue work, and change no record.
type Observers struct {
	// JobChanged follows ChangeJob and ChangeSpec.
	JobChanged func(old, job *apiv1.Job)
	// NodeStored follows PutNode, and so ChangeNode too.
	NodeStored func(*apiv1.Node)
	// Nodes are called in order after ChangeNode.
	Nodes []NodeObserver
}

// A NodeObserver queues what a change of a node calls for.
type NodeObserver interface {
	NodeChanged(old, n *apiv1.Node)
}

// NowNs returns the state's time in nanoseconds since 1970.
func (s *Store) NowNs() int64 { return records.Nanos(s.Now()) }
