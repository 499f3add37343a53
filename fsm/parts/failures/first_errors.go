package failures

import (
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file records the first error of a program, and what it says about nodes.

const (
	uncaughtErrorMessage = "the script exited with 0, but its output ends in an uncaught error, which muster postmortem shows"
	// uncaughtErrorRemedy is not for a job that the leader judges, which has had its restart.
	uncaughtErrorRemedy = "; to have such a crash restarted, begin the script with: set -eo pipefail"
)

// recordFirstError is for an attempt whose nodes have reported, or will not. It returns the attempt.
func (m *Manager) recordFirstError(a *apiv1.Attempt) *apiv1.Attempt {
	e := firsterrors.OfAttempt(m.View(), a, diagnosis.FailedStep(m.View(), a))
	if e == nil || drills.HasKilledRank(a) {
		return a
	}
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.FirstError = e })
}

// concludeFirstError is for an attempt whose steps have all ended. It returns the attempt.
func (m *Manager) concludeFirstError(a *apiv1.Attempt) *apiv1.Attempt {
	if a.FirstError != nil { // Its diagnosis has dealt with it.
		return a
	}
	a = m.recordFirstError(a)
	m.reportNodeError(a)
	// A handler can print the same traceback, so the text alone does not fail a job.
	isSilentCrash := a.FirstError != nil && !a.FirstError.TaskFailed && a.FinalState == records.JobCompleted
	spec, message := m.State.Job(a.JobId).Spec, uncaughtErrorMessage
	if !isSilentCrash || !scripts.DecidesOutcome(spec) {
		return a
	}
	if !policy.IsJudged(spec) {
		message += uncaughtErrorRemedy
	}
	return m.Notices.Warn(a, apiv1.AttemptWarning_KIND_UNCAUGHT_ERROR, message)
}

// reportNodeError is for an attempt whose class is final. Its output adds nothing if a node has provably failed.
func (m *Manager) reportNodeError(a *apiv1.Attempt) {
	names := firsterrors.FaultyNodes(a.FirstError, len(a.Placement.Epochs))
	if len(names) == 0 || a.FaultNode != "" {
		return
	}
	if isNew := m.Blame.TestReportedNodes(a.JobId, a.FirstError, names); isNew || a.Diagnosis.GetBlamesByOutput() {
		incidents.RecordNodeError(m.Tx, a, nil, names)
	}
}
