package fsm

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	classTimeLimit = apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	// minLimitAfterResizeS is the least time limit that a resize leaves, because a limit of 0 is none.
	minLimitAfterResizeS = 60
	// signalSlack allows for the nodes' measure of an attempt's time, which begins a little after the controllers'.
	signalSlack = 2 * time.Second
	// scriptLag is how much later than its attempt a script may begin. Its own measure of its time is short by as much.
	scriptLag = 10 * time.Second
)

// carryTimeLimit sets the time limit for the attempt after one that has ended. A resize or a restart on request gives no new time, or a
// job could live for ever, and delay the backfill reservations on its nodes.
func carryTimeLimit(clusterLevel uint32, s *apiv1.JobStatus, a *apiv1.Attempt) {
	isResize := a.Failure == classPreemption && isOwnRestart(a)
	isRestart := a.Failure == classRequeued && a.Action == actionInPlace
	limit, least := int64(s.TimeLimitS), int64(minLimitAfterResizeS)
	switch {
	case s.TimeLimitS == Unlimited || limit == 0:
	case clusterLevel < level.TimeLimitNotices:
		if isResize {
			s.TimeLimitS = uint32(max(limit-ranS(a, a.EndTime), min(limit, least)))
		}
	case a.StartTime == nil && (a.Failure != classRequeued || isRestart):
	case isResize || isRestart:
		if isRestart {
			least = 1
		}
		s.TimeLimitS = uint32(max(limit-max(1, ranS(a, a.EndTime)), min(limit, least)))
		s.TimeUsedS += uint32(limit) - s.TimeLimitS
	default:
		giveTimeBack(s)
	}
}

// giveTimeBack restores the whole time limit of a job that is queued again.
func giveTimeBack(s *apiv1.JobStatus) {
	runs.Uncap(s)
	s.TimeLimitS, s.TimeUsedS = s.TimeLimitS+s.TimeUsedS, 0
}

// limitNoticeS returns Attempt.limit_notice_s. Only a job with a rule, and a run that is capped, get a notice: any other
// job may finish its work in that time.
func limitNoticeS(v *View, job *apiv1.Job, limit runs.Limit) uint32 {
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

// isNearTimeLimit reports whether an attempt may have had the notice or the signal of its time limit by then.
func isNearTimeLimit(a *apiv1.Attempt, at *timestamppb.Timestamp) bool {
	n := suspension.LimitNotice(a)
	return n != nil && !at.AsTime().Add(signalSlack).Before(n.Time.AsTime())
}

// isCutOffByTimeLimit reports whether a script has ended because the job's time limit has ended one of its steps. Each
// supervisor keeps that time by itself, so a step may be ended a moment before the script would be.
func isCutOffByTimeLimit(v *View, a *apiv1.Attempt, script *apiv1.Step) bool {
	if v.Level() < level.CutOffScripts || script.Id != BatchStep || a.TimeLimitS == 0 || a.StartTime == nil {
		return false
	}
	isOverBy := func(at time.Time) bool { return suspension.Ran(a, at) >= time.Duration(a.TimeLimitS)*time.Second }
	if !isOverBy(v.StateTime()) || !isOverBy(script.EndTime.AsTime().Add(scriptLag)) {
		return false
	}
	for step := range v.AttemptSteps(a.JobId, a.Number) {
		// srun hears of an exit before the controllers do, so the script's end can overtake that of the step. But the
		// script may also have left the step behind, so less lag is allowed then.
		isOvertaken := step.EndTime == nil && isOverBy(script.EndTime.AsTime().Add(signalSlack))
		hasTimedOut := step.State == apiv1.StepState_STEP_STATE_TIMEOUT && isOverBy(step.EndTime.AsTime().Add(signalSlack))
		if isOvertaken || hasTimedOut {
			return true
		}
	}
	return false
}
