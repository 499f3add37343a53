package control

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

const (
	// reserveEvery is how often reservations are checked. Maintenance notices are exact to the second.
	reserveEvery = time.Second
	// replaceNodeAfter is how long a node of a reservation must have failed before another takes its place: one that is started anew comes back.
	replaceNodeAfter = time.Minute
)

// upkeep is what a leader remembers of reservations.
type upkeep struct {
	r *leaderTerm
	// failed is since when nodes of reservations do not work.
	failed map[uint32]time.Time
	// tried is when other nodes were looked for last, by reservation.
	tried map[string]time.Time
	// proposed has the last change of nodes for each reservation that is short.
	proposed map[string]proposal
	// looked is the revision of the reservations for which notices were checked.
	looked state.Rev
	// flagsChecked is when followFlags last looked at nodes and jobs.
	flagsChecked time.Time
	// unused is since when reservations with purge_after_s have had no job. A new leader counts from its election.
	unused map[string]time.Time
}

// beginUpkeep begins the control loop that tells jobs in time of maintenance, and gives reservations other nodes for those that failed.
func (r *leaderTerm) beginUpkeep() step {
	u := &upkeep{r: r, failed: map[uint32]time.Time{}, tried: map[string]time.Time{}}
	return func(v *fsm.View, at time.Time) []*logv1.Command {
		return slices.Concat(u.forewarn(v, at), u.replace(v, at), u.followFlags(v, at))
	}
}

// forewarn returns the notices that are due for jobs which would still run when maintenance begins, and takes back those for maintenance that does not
// come any more. For a job that is late because it was suspended, a reservation of others is as maintenance.
func (u *upkeep) forewarn(v *fsm.View, at time.Time) []*logv1.Command {
	var commands []*logv1.Command
	near := map[uint32]bool{} // jobs on nodes that will be maintained
	late := false
	for a := range v.LiveAttempts() {
		late = late || a.Suspension != nil
	}
	for e := range v.Entries(state.EntryReservation) {
		r, what := e.GetReservation(), "maintenance"
		if !r.Maintenance && (!late || r.Lend || r.MaxStartDelayS > 0 || r.IgnoreJobs) || !at.Before(r.EndTime.AsTime()) {
			continue
		}
		begin := r.StartTime.AsTime()
		for _, a := range reservations.StillThere(v, r) {
			if reservations.LeavesRunning(v, r, a) {
				continue
			}
			if !r.Maintenance {
				if what = "reservation"; a.Suspension == nil || !reservations.Trespasses(v, a, r) {
					continue
				}
			}
			near[a.JobId] = true
			lead := seconds(fsm.NoticeS(v, a.JobId))
			if n := records.NoticeOf(a); at.Add(lead).Before(begin) || n != nil && !n.Time.AsTime().Add(time.Duration(n.LeadS)*time.Second).After(begin.Add(lead)) {
				continue
			}
			// Where maintenance begins sooner than the job can save, it has the time all the same.
			commands = append(commands, &logv1.Command{Op: &logv1.Command_NoticeAttempt{NoticeAttempt: &logv1.NoticeAttempt{
				JobId: a.JobId, Fence: a.Fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE, LeadS: uint32(max(lead, begin.Sub(at)).Seconds()),
				Sentence: fmt.Sprintf("%s %s on its nodes starts at %s", what, r.Name, begin.UTC().Format("2006-01-02 15:04 UTC"))}}})
		}
	}
	if changed := v.EntriesChanged(state.EntryReservation); changed != u.looked {
		u.looked = changed
		for a := range v.LiveAttempts() {
			if n := records.NoticeOf(a); n.GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE && !near[a.JobId] && liveness.IsLive(a) {
				commands = append(commands, withdrawing(a, n))
			}
		}
	}
	return commands
}
