package replica

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The nodes of a job report the end of a step, or their cleanup, within moments of each other. Nothing follows until the last has, and
// each entry costs every member two fsyncs. So the first reports wait for the others.

// maxGatherWait bounds that wait.
const maxGatherWait = 25 * time.Millisecond

// gathering names the reports that wait for each other. Commands with the zero value wait for none.
type gathering struct {
	job, attempt, step uint32
	isCleanup          bool
}

// gatheringOf returns the zero value for a failure, which may have to stop the other nodes, and for a command about several jobs.
func gatheringOf(cmd *logv1.Command) (g gathering) {
	for _, report := range cmd.GetReportTasks().GetReports() {
		ended := report.GetStepEnded()
		isRoutine := report.GetAttemptReaped() != nil || ended != nil && ended.FirstFailure == nil
		if !isRoutine || g.job != 0 && g.job != report.JobId {
			return gathering{}
		}
		g = gathering{job: report.JobId, attempt: report.Fence.GetAttempt(), step: ended.GetStepId(), isCleanup: ended == nil}
	}
	return g
}

// outstandingReports returns how many nodes have yet to make such a report.
func outstandingReports(v *fsm.View, g gathering) int {
	if g.isCleanup {
		return len(v.Attempt(g.job, g.attempt).GetUnaccounted())
	}
	return len(v.Step(g.job, g.attempt, g.step).GetUnreported())
}

// gatherWait returns how much longer the queued commands wait for more of their kind. q.mu is held.
func (q *queue) gatherWait() time.Duration {
	if len(q.items) == 0 || q.outstanding == nil {
		return 0
	}
	first := q.items[0]
	for _, p := range q.items {
		if p.gathering == (gathering{}) || p.gathering != first.gathering {
			return 0
		}
	}
	if len(q.items) >= q.outstanding(first.gathering) {
		return 0
	}
	return maxGatherWait - time.Since(first.queuedAt)
}
