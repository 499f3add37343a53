package control

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// checkFlagsEvery spaces the checks that read all nodes or all active jobs.
const checkFlagsEvery = 5 * time.Second

// followFlags returns the changes that TIME_FLOAT, PURGE_COMP and PART_NODES call for.
func (u *upkeep) followFlags(v *fsm.View, at time.Time) (commands []*logv1.Command) {
	if at.Sub(u.flagsChecked).Abs() < checkFlagsEvery {
		return nil
	}
	u.flagsChecked = at
	unused, mustFloat := map[string]time.Time{}, false
	for e := range v.Entries(state.EntryReservation) {
		r := e.GetReservation()
		mustFloat = mustFloat || reservations.MustFloat(r, at.Unix())
		if isActiveAt(r, at) && r.PurgeAfterS > 0 && !hasJobs(v, r.Name) {
			if unused[r.Name] = u.unused[r.Name]; unused[r.Name].IsZero() {
				unused[r.Name] = at
			}
			if at.Sub(unused[r.Name]) >= time.Duration(r.PurgeAfterS)*time.Second {
				commands = append(commands, purging(e))
				continue
			}
		}
		members := v.PartitionNodes(r.Partition)
		// The tries are spaced, because a partition's new node may be refused for as long as a job runs there.
		if !r.PartitionNodes || members == nil || at.Sub(u.tried[r.Name]) < replaceNodeAfter {
			continue
		}
		if nodes := slices.Collect(members.All()); len(nodes) > 0 && !slices.Equal(nodes, r.Nodes) {
			u.tried[r.Name] = at
			commands = append(commands, givingNodes(e, nodes))
		}
	}
	u.unused = unused
	if mustFloat {
		commands = append(commands, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
	}
	return commands
}

func isActiveAt(r *apiv1.Reservation, at time.Time) bool {
	return !at.Before(r.StartTime.AsTime()) && at.Before(r.EndTime.AsTime())
}

// hasJobs reports whether an active job names a reservation, or runs in it.
func hasJobs(v *fsm.View, name string) bool {
	for a := range v.LiveAttempts() {
		if a.Reservation == name {
			return true
		}
	}
	for job := range v.ScanActiveJobs(0) {
		if job.Spec.Reservation != "" && slices.Contains(reservations.WantedReservations(job.Spec), name) {
			return true
		}
	}
	return false
}

func givingNodes(e *logv1.Entry, nodes []uint32) *logv1.Command {
	update := &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Update{Update: e.GetReservation()}}
	return &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{Request: update, Nodes: nodes, Expected: e.Revision}}}
}

// purging removes a reservation, or skips the rest of its occurrence if it repeats.
func purging(e *logv1.Entry) *logv1.Command {
	r := e.GetReservation()
	request := &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: r.Name}}
	if reserve.Period(r) > 0 {
		request.Change = &apiv1.ChangeReservationRequest_Skip{Skip: r.Name}
	}
	return &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{Request: request, Expected: e.Revision}}}
}
