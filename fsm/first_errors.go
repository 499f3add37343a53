package fsm

import (
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file records the first error of a program, and what it says about nodes.

const uncaughtErrorMessage = "the script exited with 0, but its output ends in an uncaught error, which muster postmortem shows; " +
	"to have such a crash restarted, begin the script with: set -eo pipefail"

// recordFirstError is for an attempt whose nodes have reported, or will not. It returns the attempt.
func (m *Machine) recordFirstError(a *apiv1.Attempt) *apiv1.Attempt {
	e := firsterrors.OfAttempt(&m.s.View, a, diagnosis.FailedStep(&m.s.View, a))
	if e == nil || drills.HasKilledRank(a) {
		return a
	}
	return m.changeAttempt(a, func(a *apiv1.Attempt) { a.FirstError = e })
}

// concludeFirstError is for an attempt whose steps have all ended. It returns the attempt.
func (m *Machine) concludeFirstError(a *apiv1.Attempt) *apiv1.Attempt {
	if a.FirstError != nil { // Its diagnosis has dealt with it.
		return a
	}
	a = m.recordFirstError(a)
	m.reportNodeError(a)
	// A handler can print the same traceback, so the text alone does not fail a job.
	isSilentCrash := a.FirstError != nil && !a.FirstError.TaskFailed && a.FinalState == jobCompleted
	if isSilentCrash && trainings.DecidesOutcome(m.s.Job(a.JobId).Spec) {
		return m.warn(a, apiv1.AttemptWarning_KIND_UNCAUGHT_ERROR, uncaughtErrorMessage)
	}
	return a
}

// reportNodeError is for an attempt whose class is final. Its output adds nothing if a node has provably failed.
func (m *Machine) reportNodeError(a *apiv1.Attempt) {
	names := firsterrors.FaultyNodes(a.FirstError, len(a.Placement.Epochs))
	if len(names) == 0 || a.FaultNode != "" {
		return
	}
	if isNew := m.testReportedNodes(a.JobId, a.FirstError, names); isNew || a.Diagnosis.GetBlamesByOutput() {
		incidents.RecordNodeError(m.tx(), a, nil, names)
	}
}

// testReportedNodes enters an error in the history of nodes, and has their checks run. That counts towards no drain,
// and happens once an hour for a user and a node. It reports whether it has happened.
func (m *Machine) testReportedNodes(job uint32, e *apiv1.ProgramError, names []string) (isNew bool) {
	for _, name := range names {
		n := m.s.NodeByName(name)
		if n == nil { // It was removed since.
			continue
		}
		if report := firsterrors.NewReport(n, m.s.Job(job), e, m.now()); report != nil {
			m.changeNode(n, func(n *apiv1.Node) { n.Faults, n.Untested = withFault(n.Faults, report), true })
			m.s.Touch(n.Number)
			isNew = true
		}
	}
	return isNew
}
