package fsm

import (
	"time"

	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file lets the leader ask package runs the questions that ReviewRun asks about caps, warnings and stalls.

// Leeway says which bounds in time may cut an attempt short.
type Leeway = reservations.Leeway

// LeewayOf returns the leeway of a job's next attempt.
func LeewayOf(v *View, job *apiv1.Job) Leeway { return runs.LeewayOf(v, job) }

// NoticeS returns how many seconds a job gets to save before maintenance or a cap.
func NoticeS(v *View, job uint32) uint32 { return runs.NoticeS(v, job) }

// IsReviewDue reports whether ReviewRun would move the cap of a running attempt, or change its job's warning.
func IsReviewDue(v *View, book *reserve.Book, a *apiv1.Attempt, now time.Time) bool {
	return runs.IsDue(v, book, a, now)
}

// InterruptedAttempt returns the last attempt that a job has run, if the job has work to continue and no nodes; else nil.
// job may be nil.
func InterruptedAttempt(v *View, job *apiv1.Job) *apiv1.Attempt {
	if job == nil || job.Status.Attempt == 0 || Ended(job.Status.State) || !runs.IsRun(v, job) {
		return nil
	}
	if last := runs.LastStarted(v, job); last.GetEndTime() != nil {
		return last
	}
	return nil
}

// ChangesStall reports whether ReviewRun with this verdict would change a job's intervention.
func ChangesStall(s *apiv1.JobStatus, isStalled bool) bool { return runs.ChangesStall(s, isStalled) }
