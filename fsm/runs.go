package fsm

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file stores what package runs decides about caps, warnings and stalls, and lets the leader ask the same questions.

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

func (m *Machine) reviewRun(c *logv1.ReviewRun) *logv1.Result {
	job, v := m.s.Job(c.JobId), &m.s.View
	a := m.s.Attempt(c.JobId, c.Attempt)
	if a == nil || job.Status.Attempt != c.Attempt {
		return txn.Refused(txn.Refuse("ATTEMPT_STALE", txn.JobSubject(c.JobId), "attempt %d is not the last one of job %d", c.Attempt, c.JobId))
	}
	if runs.ChangesStall(job.Status, c.IsStalled) {
		job = m.changeJob(job, func(s *apiv1.JobStatus) { runs.SetStalled(s, c.IsStalled, m.now()) })
	}
	job, a = m.moveCap(job, a)
	if warning, hasChanged := runs.ChangedWarning(v, m.reservations.Book(v), job, a, m.now().Seconds); hasChanged {
		job = m.changeJob(job, func(s *apiv1.JobStatus) { s.EndWarning = warning })
		if warning != nil {
			notify.RunEndsSoon(m.tx(), job, a)
			m.writeWarning(job, warning.Message)
		}
	}
	return &logv1.Result{Attempt: a.Number}
}

// moveCap gives an attempt the limit that its bounds call for now.
func (m *Machine) moveCap(job *apiv1.Job, a *apiv1.Attempt) (*apiv1.Job, *apiv1.Attempt) {
	v := &m.s.View
	if limit, hasMoved := runs.MovedLimit(v, m.reservations.Book(v), job, a, m.now().Seconds); hasMoved {
		job = m.changeJob(job, limit.Show)
		a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.TimeLimitS, a.LimitNoticeS = limit.Seconds, limitNoticeS(v, job, limit) })
		m.touchAttempt(a)
	}
	return job, a
}

// moveCapsIn makes the jobs in a reservation follow its new end at once. It may be gone before the leader's next review, and the
// operator's next command may reserve its nodes.
func (m *Machine) moveCapsIn(reservation string) {
	if m.s.Level() < level.KeptBounds {
		return
	}
	for _, a := range slices.Collect(m.s.LiveAttempts()) {
		if a.Reservation == reservation {
			m.moveCap(m.s.Job(a.JobId), a)
		}
	}
}

// endAtCap turns the time limit of a capped attempt into a preemption, if its job can go on later. Such an end counts
// towards no limit of restarts, and the job waits at its usual priority.
func endAtCap(v *View, book *reserve.Book, a *apiv1.Attempt, e ending) ending {
	job := v.Job(a.JobId)
	if e.class != classTimeLimit || job.Status.Cap == nil || a.StartTime == nil {
		return e
	}
	e.sentence = "stopped, because " + job.Status.Cap.Message
	if runs.GoesOnAfterCap(v, book, job, runs.EndOf(a)) {
		e.class = classPreemption
	}
	return e
}
