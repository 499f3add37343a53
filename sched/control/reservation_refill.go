package control

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// beginRefill begins the control loop that gives a reservation with the flag REPLACE an idle node for each one that a job takes.
// It follows every change of the state, so that the reservation's next job finds the new node.
func beginRefill() step {
	var replacing []*logv1.Entry
	var listedAt state.Rev
	var notUntil time.Time
	return func(v *fsm.View, at time.Time) (commands []*logv1.Command) {
		if at.Before(notUntil) {
			return nil
		}
		if changed := v.EntriesChanged(state.EntryReservation); changed != listedAt {
			listedAt = changed
			replacing = slices.DeleteFunc(slices.Collect(v.Entries(state.EntryReservation)),
				func(e *logv1.Entry) bool { return !e.GetReservation().ReplaceAllocated })
		}
		for _, e := range replacing {
			if !needsRefill(v, e, at) {
				continue
			}
			// The choice reads all nodes, and a change makes the planner read all jobs, so the next round has to wait.
			notUntil = at.Add(reserveEvery)
			nodes, _ := reservations.ChooseNodes(v, e.GetReservation()) // Without replacements it keeps what it has.
			if len(nodes) > 0 && !slices.Equal(nodes, e.GetReservation().Nodes) {
				commands = append(commands, givingNodes(e, nodes))
			}
		}
		return commands
	}
}

// needsRefill reports whether a reservation is active, and a job has one of its nodes.
func needsRefill(v *fsm.View, e *logv1.Entry, at time.Time) bool {
	isAllocated := func(number uint32) bool { return len(v.Node(number).GetOwners()) > 0 }
	return isActiveAt(e.GetReservation(), at) && slices.ContainsFunc(e.GetReservation().Nodes, isAllocated)
}
