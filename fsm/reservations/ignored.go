package reservations

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// announceTimeOf returns Reservation.announce_time for a reservation that is created, or replaces an old one.
func announceTimeOf(v *state.View, r, old *apiv1.Reservation) *timestamppb.Timestamp {
	switch {
	case v.Level() < level.IgnoredJobs || !r.Maintenance || !r.IgnoreJobs:
		return nil
	case old.GetMaintenance() && old.GetIgnoreJobs():
		return old.AnnounceTime
	}
	return v.Now()
}

// LeavesRunning reports whether a reservation lets an attempt run on beyond its start because of IGNORE_JOBS. The exception is an
// attempt that was placed across maintenance after its announcement, on the condition that it gets a notice.
func LeavesRunning(v *state.View, r *apiv1.Reservation, a *apiv1.Attempt) bool {
	mayCross := v.Level() >= level.IgnoredJobs && r.Maintenance && policy.Acts(v.Job(a.JobId).GetSpec(), policy.Crash)
	isLater := r.AnnounceTime == nil || records.Later(a.PlaceTime, r.AnnounceTime)
	return r.IgnoreJobs && !(mayCross && isLater)
}
