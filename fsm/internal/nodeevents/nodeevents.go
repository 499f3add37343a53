package nodeevents

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxEvents bounds the records to a few megabytes.
const maxEvents = 20_000

// openEvent returns nil for a node that is in service, or that its pool has only switched off. n may be nil.
func openEvent(n *apiv1.Node) *apiv1.NodeEvent {
	if n.GetReasonTime() == nil {
		return nil
	}
	isDown := n.State == apiv1.NodeState_NODE_STATE_DOWN
	isOfPool := n.Power != nil && n.ReasonBy == txn.PoolSubject(n.Power.Pool)
	if isOfPool || !isDown && !n.Drain {
		return nil
	}
	return &apiv1.NodeEvent{
		Node: n.Spec.Name, StartTime: n.ReasonTime, Down: isDown, Drain: n.Drain,
		Message: n.Reason, ReasonBy: n.ReasonBy, Cpus: n.Spec.Cpus,
	}
}

// isSameEvent compares the times of the reasons, because their text may differ between replicas.
func isSameEvent(a, b *apiv1.NodeEvent) bool {
	return b != nil && a.Down == b.Down && a.Drain == b.Drain && proto.Equal(a.StartTime, b.StartTime)
}

// Record stores the event that a node's change ends, if there is one. old is nil for a new node.
func Record(tx txn.Tx, old, n *apiv1.Node) {
	ended := openEvent(old)
	if ended == nil || tx.State.Level() < level.NodeEvents || isSameEvent(ended, openEvent(n)) {
		return
	}
	ended.EndTime = tx.Now()
	key := state.EntryNodeEvent.Key(fmt.Sprintf("%012d.%09d/%d", ended.EndTime.Seconds, ended.EndTime.Nanos, n.Number))
	// One command may take a node through several states, of which only the first has lasted.
	if !records.Later(ended.EndTime, ended.StartTime) || tx.State.Entry(key) != nil {
		return
	}
	tx.State.PutEntry(&logv1.Entry{Key: key, Revision: tx.Revision, Item: &logv1.Entry_NodeEvent{NodeEvent: ended}})
	if tx.State.NodeEventCount() > maxEvents {
		tx.State.RemoveEntry(oldestEntry(tx.View()).Key)
	}
}

func oldestEntry(v *state.View) *logv1.Entry {
	for e := range v.Entries(state.EntryNodeEvent) {
		return e
	}
	return nil
}

// List returns copies of all events, by start and node.
func List(v *state.View) *apiv1.NodeEvents {
	list := &apiv1.NodeEvents{}
	for e := range v.Entries(state.EntryNodeEvent) {
		list.Events = append(list.Events, proto.CloneOf(e.GetNodeEvent()))
	}
	for n := range v.Nodes() {
		if open := openEvent(n); open != nil {
			list.Events = append(list.Events, open)
		}
	}
	// A drained node that goes down or comes back keeps the time of its reason, so that event began later.
	lastEnd := map[string]*timestamppb.Timestamp{}
	for _, e := range list.Events {
		if records.Later(lastEnd[e.Node], e.StartTime) {
			e.StartTime = lastEnd[e.Node]
		}
		lastEnd[e.Node] = e.EndTime
	}
	slices.SortStableFunc(list.Events, func(a, b *apiv1.NodeEvent) int {
		return cmp.Or(a.StartTime.AsTime().Compare(b.StartTime.AsTime()), notation.Compare(a.Node, b.Node))
	})
	switch {
	case v.Level() < level.NodeEvents:
		list.CompleteTime = v.Now()
	case v.NodeEventCount() >= maxEvents:
		list.CompleteTime = oldestEntry(v).GetNodeEvent().EndTime
	}
	return list
}
