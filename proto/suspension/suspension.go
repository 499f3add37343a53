// Package suspension is the arithmetic of time in which an attempt's processes are stopped. The state machine charges by it, the planner expects ends by
// it, and commands show it. It is pure; a nil Suspension stands for an attempt that never was suspended.
//
// It is not meant for other programs.
package suspension

import (
	"google.golang.org/protobuf/types/known/timestamppb"
	"math"
	"time"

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
	return Elapsed(a.GetStartTime().AsTime(), until, a.GetSuspension())
}

// Elapsed is Ran for callers that have only the times and the suspension.
func Elapsed(start, until time.Time, s *apiv1.Suspension) time.Duration {
	return until.Sub(start) - Total(s, until)
}

// IsKnownOf reports whether a step was stopped for as long as its attempt. That is known only of a step that began with the attempt.
func IsKnownOf(step *apiv1.Step, attemptStart time.Time) bool {
	return step.GetStartTime().AsTime().Equal(attemptStart)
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
