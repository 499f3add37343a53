package runs

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	// settledS is how long before its notice a cap stops moving. A node that heard of the move too late would signal the
	// program, whose exit would then count as the job's completion.
	settledS = 30
	// warningLeadS leaves the owner a working day to get an extension.
	warningLeadS = dayS
	// longRunS is the time limit above which the end of a run is announced. The owner of a shorter job knows when it ends.
	longRunS = 2 * dayS
	// sameEndS is how far the end may move, as it does with each restart, before the owner is warned anew.
	sameEndS = hourS
)

// IsDue reports whether MovedLimit or ChangedWarning has a change for a running attempt.
func IsDue(v *state.View, book *reserve.Book, a *apiv1.Attempt, now time.Time) bool {
	job := v.Job(a.JobId)
	_, hasMoved := MovedLimit(v, book, job, a, now.Unix())
	_, hasChanged := ChangedWarning(v, book, job, a, now.Unix())
	return hasMoved || hasChanged
}

func isReviewed(v *state.View, a *apiv1.Attempt) bool {
	isRunning := a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && !suspension.Holds(a.Suspension)
	return isRunning && v.Level() >= level.ContinuedRuns
}

// originOf returns the time, in seconds since 1970, from which the limit of a running attempt counts.
func originOf(a *apiv1.Attempt) int64 {
	return a.StartTime.Seconds + int64(suspension.Before(a.Suspension)/time.Second)
}

// EndOf returns when a running attempt reaches its limit, in seconds since 1970.
func EndOf(a *apiv1.Attempt) int64 { return originOf(a) + int64(a.TimeLimitS) }

// MovedLimit returns the limit that the causes of a running attempt's cap call for now. It returns false if that is the
// present one. An attempt that has started with its whole limit gets a cap only if its own reservation ends sooner than it did.
func MovedLimit(v *state.View, book *reserve.Book, job *apiv1.Job, a *apiv1.Attempt, now int64) (Limit, bool) {
	s := job.Status
	// Below the feature level, a restart in a reservation got a shorter limit that the job did not show.
	hasHiddenCap := a.Reservation != "" && a.TimeLimitS < s.TimeLimitS && job.Spec.Deadline == nil
	if !isReviewed(v, a) || s.Cap == nil && !hasHiddenCap && !outlastsReservation(v, book, a, now) {
		return Limit{}, false
	}
	origin, grantedS := originOf(a), int64(a.TimeLimitS)
	if now-origin+settledS >= grantedS-int64(a.LimitNoticeS) {
		return Limit{}, false
	}
	search := boundSearch{v: v, book: book, job: job, a: a, now: now, origin: origin, grantedS: grantedS}
	limit := search.findLimit()
	if limit.Seconds < a.TimeLimitS { // The job gets its whole notice, even if the bound comes sooner.
		limit.Seconds = uint32(min(max(int64(limit.Seconds), now-origin+int64(owedNoticeS(v, job, a))+1), grantedS))
	}
	hasSameCause := limit.Cap.GetCause() == s.Cap.GetCause() && limit.Cap.GetName() == s.Cap.GetName()
	return limit, !hasSameCause || limit.Seconds != a.TimeLimitS || limit.Seconds != s.TimeLimitS
}

// outlastsReservation reports whether a running attempt's limit lies beyond the end of its reservation. It counts from the placement,
// when the job did fit: the time that its start took is no reason for a cap.
func outlastsReservation(v *state.View, book *reserve.Book, a *apiv1.Attempt, now int64) bool {
	r := book.Named(a.Reservation)
	if r == nil || r.Flex || v.Level() < level.KeptBounds {
		return false
	}
	span, isLeft := reserve.At(r, now)
	if !isLeft {
		span = reserve.First(r)
	}
	startS := a.StartTime.Seconds - a.PlaceTime.Seconds
	return span.Begin <= now && EndOf(a)-startS > span.End
}

// owedNoticeS returns the notice that an attempt gets before a cap. One that is only now being capped has none stored.
func owedNoticeS(v *state.View, job *apiv1.Job, a *apiv1.Attempt) uint32 {
	switch {
	case job.Status.Cap != nil || v.Level() < level.KeptBounds || !Continues(v, job.Spec):
		return a.LimitNoticeS
	case job.Spec.WarnSignal != nil:
		return max(1, job.Spec.WarnSignal.LeadS)
	}
	return NoticeS(v, job.Id)
}

// ChangedWarning returns the warning that a running job should have now, which may be nil. It returns false if the job
// keeps what it has.
func ChangedWarning(v *state.View, book *reserve.Book, job *apiv1.Job, a *apiv1.Attempt, now int64) (*apiv1.EndWarning, bool) {
	old := job.Status.EndWarning
	if !isReviewed(v, a) || WholeLimitS(job.Status) <= longRunS && old == nil {
		return nil, false
	}
	end := EndOf(a)
	if shift := end - old.GetEndTime().GetSeconds(); max(shift, -shift) <= sameEndS {
		return nil, false
	}
	if end-now > warningLeadS || !IsRun(v, job) {
		return nil, old != nil
	}
	cause, remedy := explainEnd(v, book, job, end)
	if cause == "" {
		return nil, old != nil
	}
	message := fmt.Sprintf("the run stops at %s, because %s; %s", txn.FormatTime(end), cause, remedy)
	return &apiv1.EndWarning{EndTime: &timestamppb.Timestamp{Seconds: end}, Message: message}, true
}

// explainEnd says why a run stops at the end of its attempt, and how to prevent that. The cause is empty for a routine
// stop, after which the job is queued again and needs nothing.
func explainEnd(v *state.View, book *reserve.Book, job *apiv1.Job, end int64) (cause, remedy string) {
	successor := fmt.Sprintf("submit a successor with --from-job=%d", job.Id)
	switch c := job.Status.Cap; c.GetCause() {
	case apiv1.TimeCap_CAUSE_UNSPECIFIED:
		if !restartsAfter(v, job.Spec, apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT) {
			return "it reaches its time limit", fmt.Sprintf("ask an operator to run `scontrol update JobId=%d TimeLimit=...`, or %s", job.Id, successor)
		}
	case apiv1.TimeCap_CAUSE_OWN_RESERVATION:
		if !GoesOnAfterCap(v, book, job, end) {
			return c.Message, fmt.Sprintf("ask an operator to run `scontrol update ReservationName=%s EndTime=...`, or %s", c.Name, successor)
		}
	case apiv1.TimeCap_CAUSE_OTHER_RESERVATION:
		return c.Message, "it goes on when it gets nodes again, unless an operator moves that reservation first"
	case apiv1.TimeCap_CAUSE_BUDGET:
		return c.Message, "ask an operator to raise the budget with `sacctmgr modify`"
	case apiv1.TimeCap_CAUSE_DEADLINE:
		return c.Message, successor
	case apiv1.TimeCap_CAUSE_QUEUE:
	}
	return "", ""
}
