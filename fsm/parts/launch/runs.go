package launch

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// ReviewRun moves the cap of a job's last attempt, warns of the run's end, and records whether the job is stalled.
func (m *Manager) ReviewRun(c *logv1.ReviewRun) *logv1.Result {
	job, v := m.State.Job(c.JobId), m.View()
	a := m.State.Attempt(c.JobId, c.Attempt)
	if a == nil || job.Status.Attempt != c.Attempt {
		return txn.Refused(txn.Refuse("ATTEMPT_STALE", txn.JobSubject(c.JobId), "attempt %d is not the last one of job %d", c.Attempt, c.JobId))
	}
	if runs.ChangesStall(job.Status, c.IsStalled) {
		job = m.ChangeJob(job, func(s *apiv1.JobStatus) { runs.SetStalled(s, c.IsStalled, m.Now()) })
	}
	job, a = m.moveCap(job, a)
	if warning, hasChanged := runs.ChangedWarning(v, m.Reservations.Book(v), job, a, m.Now().Seconds); hasChanged {
		job = m.ChangeJob(job, func(s *apiv1.JobStatus) { s.EndWarning = warning })
		if warning != nil {
			notify.RunEndsSoon(m.Tx, job, a)
			m.Notices.WriteWarning(job, warning.Message)
		}
	}
	return &logv1.Result{Attempt: a.Number}
}

// moveCap gives an attempt the limit that its bounds call for now.
func (m *Manager) moveCap(job *apiv1.Job, a *apiv1.Attempt) (*apiv1.Job, *apiv1.Attempt) {
	v := m.View()
	if limit, hasMoved := runs.MovedLimit(v, m.Reservations.Book(v), job, a, m.Now().Seconds); hasMoved {
		job = m.ChangeJob(job, limit.Show)
		a = m.ChangeAttempt(a, func(a *apiv1.Attempt) {
			a.TimeLimitS, a.LimitNoticeS = limit.Seconds, attempts.LimitNoticeS(v, job, limit)
		})
		m.TouchAttempt(a)
	}
	return job, a
}

// MoveCapsIn makes the jobs in a reservation follow its new end at once. It may be gone before the leader's next review, and the
// operator's next command may reserve its nodes.
func (m *Manager) MoveCapsIn(reservation string) {
	if m.State.Level() < level.KeptBounds {
		return
	}
	for _, a := range slices.Collect(m.State.LiveAttempts()) {
		if a.Reservation == reservation {
			m.moveCap(m.State.Job(a.JobId), a)
		}
	}
}
