package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// warn records the first warning of a kind with an attempt, and writes it into the output of a script that still runs.
// It returns the attempt.
func (m *Machine) warn(a *apiv1.Attempt, kind apiv1.AttemptWarning_Kind, message string) *apiv1.Attempt {
	if slices.ContainsFunc(a.Warnings, func(w *apiv1.AttemptWarning) bool { return w.Kind == kind }) {
		return a
	}
	m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.Warnings = append(slices.Clone(a.Warnings), &apiv1.AttemptWarning{Kind: kind, Message: message})
	})
	job := m.s.Job(a.JobId)
	mayMatchPattern := job.Spec.Recovery.GetHang().GetFailurePattern() != ""
	if a.State == attemptRunning && job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && !mayMatchPattern {
		_ = m.signal(&logv1.CancelJobs{Notification: message}, job) // The record says it also if there were too many signals.
	}
	return m.s.Attempt(a.JobId, a.Number)
}

// takeWarning records what a node has observed of an attempt, which may be nil.
func (m *Machine) takeWarning(a *apiv1.Attempt, w *apiv1.AttemptWarning) {
	// The other kinds are conclusions of Apply, and some of them decide what follows a failure.
	isAboutOutput := w.GetKind() == apiv1.AttemptWarning_KIND_UNREAD_OUTPUT ||
		w.GetKind() == apiv1.AttemptWarning_KIND_LIKELY_DIVERGED
	if a != nil && isAboutOutput && len(w.Message) <= bounds.MaxNameBytes {
		m.warn(a, w.Kind, w.Message)
	}
}
