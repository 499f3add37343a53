// Package suspension is the arithmetic of time in which an attempt's processes are stopped. The state machine charges by it, the planner expects ends by
// it, and commands show it. It is pure; a nil Suspension stands for an attempt that never was suspended.
//
// It is not meant for other programs.
package suspension

import (
	"math"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Holds reports whether the processes are stopped.
func Holds(s *apiv1.Suspension) bool { return s.GetSince() != nil }

// Before returns for how long they were stopped, without a suspension that still holds.
func Before(s *apiv1.Suspension) time.Duration {
	return time.Duration(s.GetBeforeMs()) * time.Millisecond
}

// Total returns for how long they were stopped until a time.
func Total(s *apiv1.Suspension, until time.Time) time.Duration {
	if !Holds(s) {
		return Before(s)
	}
	return Before(s) + max(until.Sub(s.Since.AsTime()), 0)
}

// Ran returns for how long an attempt that was started has run until a time: what counts against its time limit, and as use.
func Ran(a *apiv1.Attempt, until time.Time) time.Duration {
	return until.Sub(a.GetStartTime().AsTime()) - Total(a.GetSuspension(), until)
}

// Run is an attempt, a job's status or a row of a search.
type Run interface {
	GetStartTime() *timestamppb.Timestamp
	GetEndTime() *timestamppb.Timestamp
	GetSuspension() *apiv1.Suspension
}

// Elapsed returns for how long something has run until its end, or until now; 0 if it has not started.
func Elapsed(r Run, now time.Time) time.Duration {
	if r.GetStartTime() == nil {
		return 0
	}
	if end := r.GetEndTime(); end != nil {
		now = end.AsTime()
	}
	return max(0, now.Sub(r.GetStartTime().AsTime())-Total(r.GetSuspension(), now))
}

// JobElapsed is Elapsed for a job's current or last attempt. A job that waits for a restart still has the start of the attempt before.
func JobElapsed(job Run, state apiv1.JobState, now time.Time) (elapsed time.Duration, hasStarted bool) {
	if job.GetStartTime() == nil || state == apiv1.JobState_JOB_STATE_PENDING || state == apiv1.JobState_JOB_STATE_CONFIGURING {
		return 0, false
	}
	return Elapsed(job, now), true
}

// OfStep returns the times of a step. One that began with its attempt, such as the batch script, has the attempt's suspension.
func OfStep(step *apiv1.Step, attempt Run) Run {
	if !step.GetStartTime().AsTime().Equal(attempt.GetStartTime().AsTime()) {
		return step
	}
	return &apiv1.Step{StartTime: step.GetStartTime(), EndTime: step.GetEndTime(), Suspension: attempt.GetSuspension()}
}

// LimitNotice returns the notice of an attempt's time limit, which holds from its time on. It is nil if the attempt gets none, or is
// suspended.
func LimitNotice(a *apiv1.Attempt) *apiv1.Notice {
	if a.GetLimitNoticeS() == 0 || a.TimeLimitS == 0 || Holds(a.Suspension) {
		return nil
	}
	leadS := min(a.LimitNoticeS, a.TimeLimitS)
	if a.TimeLimitS-leadS > math.MaxInt32 { // It has no limit, and had none when the notice was due.
		return nil
	}
	from := a.StartTime.AsTime().Add(Before(a.Suspension) + time.Duration(a.TimeLimitS-leadS)*time.Second)
	return &apiv1.Notice{Cause: apiv1.NoticeCause_NOTICE_CAUSE_TIME_LIMIT, Sentence: "it reaches its time limit", Time: timestamppb.New(from), LeadS: leadS}
}
