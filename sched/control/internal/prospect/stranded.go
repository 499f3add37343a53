package prospect

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// alwaysChecked is how many jobs are checked however slow the controller is, so that a small cluster always gets the whole answer.
const alwaysChecked = 100

// imminentS is how soon maintenance must begin, in seconds, for the wait until its end to be part of it.
const imminentS = 900

// StrandedJob is a running job that a change keeps from restarting.
type StrandedJob struct {
	ID    uint32
	Cause string
}

// FindStranded returns, by id, the running jobs that could restart after a failure in the first view and not in the second.
// It checks the largest jobs first and stops when hasTime says no. unchecked counts the jobs that are left then.
func FindStranded(before, after *fsm.View, now sched.Time, hasTime func() bool) (stranded []StrandedJob, unchecked int) {
	jobs := findRecoverable(before)
	if len(jobs) == 0 {
		return nil, 0
	}
	updated := newIdleCluster(after)
	var old *idleCluster // Most changes strand no job, and never need it.
	for i, job := range jobs {
		if i >= alwaysChecked && !hasTime() {
			unchecked = len(jobs) - i
			break
		}
		a := runningAttempt(before, job)
		f := updated.planRestart(job, a, byFailure, now)
		if f.Start == now || updated.restartsAfterMaintenance(job, a, now) {
			continue
		}
		if old == nil {
			old = newIdleCluster(before)
		}
		if old.planRestart(job, a, byFailure, now).Start == now {
			stranded = append(stranded, StrandedJob{ID: job.Id, Cause: describeCause(job, f)})
		}
	}
	slices.SortFunc(stranded, func(a, b StrandedJob) int { return cmp.Compare(a.ID, b.ID) })
	return stranded, unchecked
}

// restartsAfterMaintenance reports whether a job would restart at the end of maintenance that is too close for an attempt
// before it. That pause is planned, and the job is named for its notice instead.
func (c *idleCluster) restartsAfterMaintenance(job *apiv1.Job, a *apiv1.Attempt, now sched.Time) bool {
	nowS := int64(now / 1000)
	for e := range c.v.Entries(state.EntryReservation) {
		r := e.GetReservation()
		span, isAhead := reserve.At(r, nowS)
		if !r.Maintenance || !isAhead || span.Begin > nowS+imminentS {
			continue
		}
		if end := sched.Time(span.End) * 1000; c.planRestart(job, a, byFailure, end).Start == end {
			return true
		}
	}
	return false
}

// findRecoverable returns the running jobs whose owners count on a restart, largest first. Most batch jobs may be requeued
// without having asked for it, so that alone does not count.
func findRecoverable(v *fsm.View) (jobs []*apiv1.Job) {
	for a := range v.LiveAttempts() {
		job := v.Job(a.JobId)
		isRunning := a.Number == job.Status.Attempt && runningAttempt(v, job) != nil
		if isRunning && job.Spec.Requeue && (job.Spec.AutomaticRecovery || len(v.Ledger(job.Id)) > 0) {
			jobs = append(jobs, job)
		}
	}
	slices.SortStableFunc(jobs, func(a, b *apiv1.Job) int { return cmp.Compare(b.Status.NumNodes, a.Status.NumNodes) })
	return jobs
}
