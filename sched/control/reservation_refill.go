package control

import (
	"context"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// refillReservations is the control loop that gives a reservation with the flag REPLACE an idle node for each one that a job takes.
// It follows every change of the state, so that the reservation's next job finds the new node.
func (r *leaderTerm) refillReservations(ctx context.Context) error {
	var replacing []*logv1.Entry
	var listedAt state.Rev
	for {
		changed := r.cfg.Replica.Changed()
		v := r.cfg.Replica.View()
		if at := v.EntriesChanged(state.EntryReservation); at != listedAt {
			listedAt = at
			replacing = slices.DeleteFunc(slices.Collect(v.Entries(state.EntryReservation)),
				func(e *logv1.Entry) bool { return !e.GetReservation().ReplaceAllocated })
		}
		for _, e := range replacing {
			if !needsRefill(v, e, now(v)) {
				continue
			}
			// The choice reads all nodes, and a change makes the planner read all jobs, so the next round has to wait.
			changed = nil
			nodes, _ := fsm.ChooseNodes(v, e.GetReservation()) // Without replacements it keeps what it has.
			if len(nodes) > 0 && !slices.Equal(nodes, e.GetReservation().Nodes) {
				r.proposeForReservation(ctx, givingNodes(e, nodes))
			}
		}
		if !wake.SleepOrWake(ctx, reserveEvery, changed) {
			return nil
		}
	}
}

// needsRefill reports whether a reservation is active, and a job has one of its nodes.
func needsRefill(v *fsm.View, e *logv1.Entry, at time.Time) bool {
	isAllocated := func(number uint32) bool { return len(v.Node(number).GetOwners()) > 0 }
	return isActiveAt(e.GetReservation(), at) && slices.ContainsFunc(e.GetReservation().Nodes, isAllocated)
}
