package notices

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/policy"
)

// Warn records the first warning of a kind with an attempt, and writes it into the output of a script that still runs.
// It returns the attempt.
func (m *Manager) Warn(a *apiv1.Attempt, kind apiv1.AttemptWarning_Kind, message string) *apiv1.Attempt {
	if slices.ContainsFunc(a.Warnings, func(w *apiv1.AttemptWarning) bool { return w.Kind == kind }) {
		return a
	}
	m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.Warnings = append(slices.Clone(a.Warnings), &apiv1.AttemptWarning{Kind: kind, Message: message})
	})
	if a.State == records.AttemptRunning {
		m.WriteWarning(m.State.Job(a.JobId), message)
	}
	return m.State.Attempt(a.JobId, a.Number)
}

// WriteWarning writes into the output of a running batch job, unless the job's failure pattern could match the text.
func (m *Manager) WriteWarning(job *apiv1.Job, message string) {
	if policy.Observes(job.Spec) { // Its output is one of the files that are left alone.
		return
	}
	if m.State.Level() >= level.ObservedProtection {
		if job.Spec.Recovery.GetHang().GetFailurePattern() != "" {
			return
		}
		message = notation.WarningPrefix + message
	}
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		_ = m.Signal(&logv1.CancelJobs{Notification: message}, job) // The record says it also if there were too many signals.
	}
}

// TakeWarning records what a node has observed of an attempt, which may be nil.
func (m *Manager) TakeWarning(a *apiv1.Attempt, w *apiv1.AttemptWarning) {
	// The other kinds are conclusions of Apply, and some of them decide what follows a failure.
	isAboutOutput := w.GetKind() == apiv1.AttemptWarning_KIND_UNREAD_OUTPUT ||
		w.GetKind() == apiv1.AttemptWarning_KIND_LIKELY_DIVERGED
	if a != nil && isAboutOutput && len(w.Message) <= bounds.MaxNameBytes {
		m.Warn(a, w.Kind, w.Message)
	}
}
