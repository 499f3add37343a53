package sacct

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// filtersStates reports whether --state selects some records and not others.
func (q *query) filtersStates() bool { return q.states != nil && !q.states.All }

// readsEarlier reports whether records of earlier attempts may be shown: with --duplicates, or when --state names a state that leads to a requeue.
func (q *query) readsEarlier() bool {
	if q.options.Has("duplicates") {
		return true
	}
	if !q.filtersStates() {
		return false
	}
	return q.states.Requeued || q.findsEarlier(apiv1.JobState_JOB_STATE_PREEMPTED) || q.findsEarlier(apiv1.JobState_JOB_STATE_NODE_FAIL)
}

// findsEarlier reports whether --state finds an earlier attempt that ended in a state, even without --duplicates.
func (q *query) findsEarlier(state apiv1.JobState) bool {
	return q.states.States[state] && (state == apiv1.JobState_JOB_STATE_PREEMPTED || state == apiv1.JobState_JOB_STATE_NODE_FAIL)
}

// mayMatch reports whether the job's own record or one of an earlier attempt may be in the wanted states.
func (q *query) mayMatch(r *record.Row) bool {
	hasEarlier := r.Job.GetStatus().GetAttempt() > 1 || r.Job.GetStatus().GetRestarts() > 0
	return q.inState(r) || (hasEarlier && q.readsEarlier())
}

// earlier returns the records of a job's earlier attempts that are shown, oldest first. Without --duplicates a job has one record: the newest
// that matches.
func (q *query) earlier(r *record.Row, detail *apiv1.GetJobResponse) []*line {
	duplicates := q.options.Has("duplicates")
	if !duplicates && q.inState(r) {
		return nil
	}
	var lines []*line
	restarts := r.Job.GetStatus().GetRestarts()
	for _, attempt := range slices.Backward(detail.GetAttempts()) {
		// The last attempt of a job that waits again is an earlier one too.
		if attempt.GetNumber() >= r.Job.GetStatus().GetAttempt() && !r.Pending() && !q.endedWhileRequeued(r, detail) {
			continue
		}
		if attempt.GetStartTime() != nil && restarts > 0 {
			restarts--
		}
		was := past(r.Job, attempt, q.hosts)
		was.Status.Restarts = restarts
		was.Status.ExitCode, was.Status.ExitSignal = pastExit(attempt, detail.GetSteps())
		l := &line{Row: &record.Row{Job: was, View: r.View}, attempt: attempt, used: together(detail.GetSteps(), attempt.GetNumber())}
		l.gpuUsage = attempt.GetGpuUsage()
		if q.earlierInState(l) && (duplicates || len(lines) == 0) {
			lines = append(lines, l)
		}
	}
	slices.Reverse(lines)
	return lines
}

// endedWhileRequeued reports whether --duplicates shows a job that was requeued and then ended without another attempt. Its last attempt
// and its end are two records.
func (q *query) endedWhileRequeued(r *record.Row, detail *apiv1.GetJobResponse) bool {
	status := r.Job.GetStatus()
	if !q.options.Has("duplicates") || !value.Ended(status.GetState()) {
		return false
	}
	return slices.ContainsFunc(detail.GetAttempts(), func(attempt *apiv1.Attempt) bool {
		return attempt.GetNumber() == status.GetAttempt() && attempt.GetFinalState() == apiv1.JobState_JOB_STATE_PENDING
	})
}

// withoutPlacement returns the row of a job as if it had never run.
func withoutPlacement(r *record.Row) *record.Row {
	row := *r
	row.Job = proto.CloneOf(r.Job)
	status := row.Job.Status
	status.Attempt, status.StartTime, status.Suspension, status.NodeList = 0, nil, nil, ""
	status.NumNodes, status.NumCpus, status.NumGpus, status.NumTasks, status.MemoryMb = 0, 0, 0, 0, 0
	return &row
}

// earlierInState reports whether an earlier attempt was in one of the wanted states within the window.
func (q *query) earlierInState(l *line) bool {
	if !q.filtersStates() {
		return true
	}
	end := record.At(l.attempt.GetEndTime())
	if end.Before(q.from) {
		return false
	}
	state, failed := pastStates[l.attempt.GetFailure()]
	if !failed {
		return q.states.Requeued && !end.After(q.to)
	}
	return (q.options.Has("duplicates") || q.findsEarlier(state)) && q.inState(l.Row)
}
