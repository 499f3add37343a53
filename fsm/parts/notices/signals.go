package notices

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	// MaxSignals bounds the signals of one attempt, because the list is sent to every node.
	MaxSignals = 1000
	// maxBeforeNotification keeps the texts in that list to 32 KiB.
	maxBeforeNotification = 32
	sigcont               = 18
)

// Signal orders a signal on every node of the running attempt.
func (m *Manager) Signal(c *logv1.CancelJobs, job *apiv1.Job) *apiv1.ErrorDetail {
	attempt := m.State.Attempt(job.Id, job.Status.Attempt)
	if attempt == nil || attempt.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d does not run; only running jobs can be signalled", job.Id)
	}
	if suspension.Holds(attempt.Suspension) && c.Signal == sigcont {
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d is %s; no signal lets it go on sooner", job.Id, job.Status.Sentence)
	}
	if c.BatchOnly && job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return txn.Refuse("JOB_NOT_BATCH", txn.JobSubject(job.Id), "job %d has no batch script to signal", job.Id)
	}
	if c.Step != nil {
		if _, refusal := m.CurrentStep(job, *c.Step); refusal != nil {
			return refusal
		}
	}
	if len(attempt.Signals) >= MaxSignals {
		return txn.Refuse("SIGNALS_TOO_MANY", txn.JobSubject(job.Id), "job %d has been sent %d signals in this attempt; no more are kept", job.Id, MaxSignals)
	}
	if c.Notification != "" && len(attempt.Signals) >= maxBeforeNotification {
		return txn.Refuse("SIGNALS_TOO_MANY", txn.JobSubject(job.Id), "job %d has had %d signals and notifications in this attempt; it gets no more notifications",
			job.Id, maxBeforeNotification)
	}
	next := state.CopyAttempt(attempt)
	next.Revision = m.Revision
	notifiesScript := c.Notification != "" && c.Step == nil && job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH
	order := &apiv1.SignalOrder{
		Ordinal: uint32(len(attempt.Signals)) + 1, Signal: c.Signal, Step: c.Step, BatchOnly: c.BatchOnly || notifiesScript, Full: c.Full,
		Notification: c.Notification,
	}
	if m.State.Level() >= level.FinishedRuns && c.Notification == "" {
		order.Time = m.Now()
	}
	next.Signals = append(slices.Clone(attempt.Signals), order)
	m.State.PutAttempt(next)
	m.TouchPlacement(next.Placement)
	if c.Notification != "" && job.Spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION && m.State.Level() >= level.SlurmRecords {
		m.ChangeJob(job, func(*apiv1.JobStatus) {}) // salloc watches the job.
	}
	return nil
}

// OrderKill returns the attempt. A drill and the end of an attempt need no room below MaxSignals: they give at most three orders.
func (m *Manager) OrderKill(a *apiv1.Attempt, order *apiv1.SignalOrder) *apiv1.Attempt {
	order.Ordinal, order.Signal = uint32(len(a.Signals))+1, drills.KillSignal
	m.TouchPlacement(a.Placement)
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.Signals = append(slices.Clone(a.Signals), order) })
}
