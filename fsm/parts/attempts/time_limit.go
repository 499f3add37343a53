package attempts

import (
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	// minLimitAfterResizeS is the least time limit that a resize leaves, because a limit of 0 is none.
	minLimitAfterResizeS = 60
	// scriptLag is how much later than its attempt a script may begin. Its own measure of its time is short by as much.
	scriptLag = 10 * time.Second
)

// carryTimeLimit sets the time limit for the attempt after one that has ended. A resize or a restart on request gives no new time, or a
// job could live for ever, and delay the backfill reservations on its nodes.
func carryTimeLimit(clusterLevel uint32, s *apiv1.JobStatus, a *apiv1.Attempt) {
	isResize := a.Failure == records.ClassPreemption && records.IsOwnRestart(a)
	isRestart := a.Failure == records.ClassRequeued && a.Action == records.ActionInPlace
	limit, least := int64(s.TimeLimitS), int64(minLimitAfterResizeS)
	switch {
	case s.TimeLimitS == state.Unlimited || limit == 0:
	case clusterLevel < level.TimeLimitNotices:
		if isResize {
			s.TimeLimitS = uint32(max(limit-records.RanS(a, a.EndTime), min(limit, least)))
		}
	case a.StartTime == nil && (a.Failure != records.ClassRequeued || isRestart):
	case isResize || isRestart:
		if isRestart {
			least = 1
		}
		s.TimeLimitS = uint32(max(limit-max(1, records.RanS(a, a.EndTime)), min(limit, least)))
		s.TimeUsedS += uint32(limit) - s.TimeLimitS
	default:
		GiveTimeBack(s)
	}
}

// GiveTimeBack restores the whole time limit of a job that is queued again.
func GiveTimeBack(s *apiv1.JobStatus) {
	runs.Uncap(s)
	s.TimeLimitS, s.TimeUsedS = s.TimeLimitS+s.TimeUsedS, 0
}

// LimitNoticeS returns Attempt.limit_notice_s. Only a job with a rule, and a run that is capped, get a notice: any other
// job may finish its work in that time.
func LimitNoticeS(v *state.View, job *apiv1.Job, limit runs.Limit) uint32 {
	spec := job.Spec
	hasRule := v.Level() >= level.TimeLimitNotices && diagnosis.HasTimeLimitRule(spec, v.Settings())
	isCappedRun := limit.Cap != nil && runs.Continues(v, spec)
	switch {
	case !hasRule && !isCappedRun:
		return 0
	case spec.WarnSignal != nil:
		return max(1, spec.WarnSignal.LeadS)
	case isCappedRun:
		return min(runs.NoticeS(v, job.Id), limit.Seconds)
	}
	return min(v.Settings().GetPreemptGraceS(), limit.Seconds/2)
}

// isCutOffByTimeLimit reports whether a script has ended because the job's time limit has ended one of its steps. Each
// supervisor keeps that time by itself, so a step may be ended a moment before the script would be.
func isCutOffByTimeLimit(v *state.View, a *apiv1.Attempt, script *apiv1.Step) bool {
	if v.Level() < level.CutOffScripts || script.Id != state.BatchStep || a.TimeLimitS == 0 || a.StartTime == nil {
		return false
	}
	isOverBy := func(at time.Time) bool { return suspension.Ran(a, at) >= time.Duration(a.TimeLimitS)*time.Second }
	if !isOverBy(v.StateTime()) || !isOverBy(script.EndTime.AsTime().Add(scriptLag)) {
		return false
	}
	for step := range v.AttemptSteps(a.JobId, a.Number) {
		// srun hears of an exit before the controllers do, so the script's end can overtake that of the step. But the
		// script may also have left the step behind, so less lag is allowed then.
		isOvertaken := step.EndTime == nil && isOverBy(script.EndTime.AsTime().Add(records.SignalSlack))
		hasTimedOut := step.State == apiv1.StepState_STEP_STATE_TIMEOUT && isOverBy(step.EndTime.AsTime().Add(records.SignalSlack))
		if isOvertaken || hasTimedOut {
			return true
		}
	}
	return false
}

// DescribeOverTime says that an attempt has reached its time limit; empty if it has not. Its srun or salloc hears of that first, and ends what it began.
func (m *Manager) DescribeOverTime(a *apiv1.Attempt) string {
	limit := time.Duration(a.TimeLimitS) * time.Second
	if m.State.Level() < level.ElementSteps || a.State != records.AttemptRunning || limit == 0 || suspension.Ran(a, m.State.StateTime()) < limit {
		return ""
	}
	return fmt.Sprintf("reached its time limit of %v", limit)
}
