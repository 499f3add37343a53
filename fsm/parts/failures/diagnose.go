package failures

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/totals"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file collects the evidence about a failed attempt, and carries out its diagnosis. A node gives its evidence by confirming its
// cleanup: its conditions are then up to date.
//
// Invariants: while a diagnosis is open, the job keeps its nodes as if it restarted, and is not placed. An attempt that has ended on all
// its nodes has no open diagnosis.

// maxOtherFailedNodes keeps an attempt's record small when a rack fails.
const maxOtherFailedNodes = 64

// DiagnoseAttempt opens the diagnosis of an attempt that is ending, or makes it at once if no further evidence can change it.
func (m *Manager) DiagnoseAttempt(job *apiv1.Job, a *apiv1.Attempt, e outcome.Ending) attempts.FollowUp {
	d := diagnosis.With(&apiv1.Diagnosis{Symptom: cmp.Or(e.Symptom, e.Class)}, evidenceOfEnding(m.View(), a, e), diagnosis.OfBadOutput(a))
	if e.Class == records.ClassHang {
		d = diagnosis.With(d, hangs.Evidence(m.View(), a.Hang, len(a.Placement.Epochs))...)
	}
	mayHaveExitRule := e.Class == records.ClassUserCode && diagnosis.MayHaveExitRule(job.Spec, m.State.Settings(), e.Exit.Code)
	needsEvidence := mayHaveExitRule || diagnosis.NeedsEvidence(job.Spec, m.State.Settings(), e.Class) ||
		drills.MayHaveCaused(m.View(), a, e.Class) || diagnosis.MayFollowMemoryRule(m.View(), job.Spec, e.Class)
	if a.StartTime == nil || !needsEvidence {
		c := caseOf(m.View(), a, d)
		c.Permit = permit.For(m.Tx, a)
		return m.followDiagnosis(a, diagnosis.Diagnose(c))
	}
	d.IsThorough = diagnosis.CallsForThoroughChecks(m.View(), a)
	d.Deadline = diagnosis.Deadline(m.View(), d.IsThorough)
	m.QueueReview(a)
	return attempts.FollowUp{Requeues: true, Diagnosis: d}
}

// caseOf returns the case of an attempt that has ended, with its circumstances. found has its symptom and evidence.
func caseOf(v *state.View, a *apiv1.Attempt, found *apiv1.Diagnosis) diagnosis.Case {
	c := diagnosis.OfAttempt(v, a, found)
	c.Circumstances = diagnosis.Circumstances{
		HasRequestedRestart: restarts.IsPending(a),
		IsResizing:          records.IsResizing(a),
		CanEvadeDrain:       attempts.CanEvadeDrain(v, a),
		// It depends on whether the class is preemption, which no evidence changes.
		OwesNodes:             attempts.MustReleaseNodes(v, a, found.Symptom),
		IsSuspendedByOperator: a.Suspension.GetByOperator(),
	}
	if c.Older != nil && (trainings.ResumesOtherTraining(v, a) || scripts.HasTornNextStage(v, a)) {
		c.Older = nil
	}
	c.HasLoadedBadSave = resumes.HasLoadedBadSave(v, a)
	if diagnosis.IsOpen(found) {
		describeIntent(v, a, &c)
		successor := v.Job(trainings.FindSuccessor(v, a, diagnosis.FailedStep(v, a)))
		// Only this job's own restart sets bad saves aside and remembers a hang, so a successor that waits is left waiting.
		needsOwnRestart := a.BadOutput != nil || found.Symptom == records.ClassHang
		if !needsOwnRestart || len(successor.GetSpec().GetDependencies()) == 0 {
			c.Successor = successor.GetId()
		}
	}
	return c
}

// evidenceOfEnding returns what is known when an attempt ends; nil if nothing is.
func evidenceOfEnding(v *state.View, a *apiv1.Attempt, e outcome.Ending) *apiv1.Evidence {
	switch {
	case e.Class == records.ClassHardware && e.FaultNode != 0:
		return diagnosis.NodeFailed(v.Node(e.FaultNode), e.Message)
	case e.Class == records.ClassHardware && (e.Symptom != 0 || len(a.InfrastructureFaults) > 0):
		return &apiv1.Evidence{Kind: apiv1.Evidence_KIND_CLUSTER_FAULT, Message: e.Message}
	case e.Class == records.ClassControlPlane:
		return &apiv1.Evidence{Kind: apiv1.Evidence_KIND_OUTAGE, Message: e.Message}
	}
	return nil
}

// followDiagnosis translates a diagnosis that is made.
func (m *Manager) followDiagnosis(a *apiv1.Attempt, d *apiv1.Diagnosis) attempts.FollowUp {
	f := attempts.FollowUp{Diagnosis: d, Requeues: d.Action != records.ActionFail}
	f.Action, f.Stalled = d.Action, d.Streak.Stalled
	if d.Action == records.ActionHold {
		f.Held = fmt.Sprintf("%s; the last failure: %s; fix the cause, then run: muster release %d", d.ActionMessage, d.CauseMessage, a.JobId)
	}
	if m.State.Level() == level.KeptSuspensions {
		f.Action = recordedAtLevel10(a, d.Action)
	}
	if !f.Requeues && !diagnosis.IsOpen(a.Diagnosis) {
		f.Diagnosis = nil // Most failed jobs end so, and their records should stay small.
	}
	return f
}

// TakeEvidence adds what a node shows when its cleanup is confirmed, and returns the attempt. isAlive says that its agent has confirmed it.
func (m *Manager) TakeEvidence(a *apiv1.Attempt, node uint32, isAlive bool) *apiv1.Attempt {
	h, index := records.HeldOn(a, node)
	if !diagnosis.IsOpen(a.Diagnosis) || index < 0 {
		return a
	}
	m.QueueReview(a)
	n := m.State.Node(node)
	found := diagnosis.OfConditions(n, h.CPUs, h.GPUs)
	if !isAlive {
		found = diagnosis.NodeFailed(n, fmt.Sprintf("node %s went down", n.Spec.Name))
	}
	if found == nil {
		return a
	}
	next := state.CopyAttempt(a)
	next.Diagnosis, next.Revision = diagnosis.With(a.Diagnosis, found), m.Revision
	m.State.PutAttempt(next)
	return next
}

// QueueReview has an attempt's diagnoses and remedies reviewed at the end of the command.
func (m *Manager) QueueReview(a *apiv1.Attempt) {
	m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
}

// NodeChanged notes a change of a node that may complete the evidence of its attempts.
func (m *Manager) NodeChanged(before, n *apiv1.Node) {
	if m.State.Level() >= level.Diagnoses && (diagnosis.IsLost(n) || before.Untested && !n.Untested) {
		m.dueForReview = append(m.dueForReview, n.Owners...)
	}
}

// ReviewDiagnoses runs at the end of a command, and makes the diagnoses whose evidence it has completed. Each may lead to another.
func (m *Manager) ReviewDiagnoses() {
	for len(m.dueForReview)+len(m.endedGroups) > 0 {
		m.openGroupDiagnoses()
		due := m.dueForReview
		m.dueForReview = nil
		for _, key := range due {
			m.DiagnoseIfDue(m.State.Attempt(state.UnpackAttempt(key)), false)
			m.noteOtherFailedNodes(m.State.Attempt(state.UnpackAttempt(key)))
			m.reviewDrilledResume(m.State.Attempt(state.UnpackAttempt(key)))
			m.reviewRemedies(m.State.Attempt(state.UnpackAttempt(key)))
		}
	}
}

// noteOtherFailedNodes records the nodes that have failed together with the one that ended an attempt without a diagnosis.
func (m *Manager) noteOtherFailedNodes(a *apiv1.Attempt) {
	if a.GetFailure() != records.ClassHardware || a.Diagnosis != nil {
		return
	}
	failed := slices.Clone(a.OtherFailedNodes)
	for _, node := range a.Unaccounted {
		if len(failed) == maxOtherFailedNodes {
			break
		}
		if n := m.State.Node(node); diagnosis.IsLost(n) && isUnheard(m.View(), a, node) && !slices.Contains(failed, n.Spec.Name) {
			failed = append(failed, n.Spec.Name)
		}
	}
	if len(failed) > len(a.OtherFailedNodes) {
		m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.OtherFailedNodes = failed })
	}
}

// DiagnoseIfDue makes the diagnoses of an attempt and its groups that no node can add to. Only the leader enforces deadlines, because
// after an outage the nodes' reports may be on their way.
func (m *Manager) DiagnoseIfDue(a *apiv1.Attempt, enforcesDeadlines bool) {
	a = m.reviewPairSearch(a, enforcesDeadlines)
	isOverdue := func(d *apiv1.Diagnosis) bool { return enforcesDeadlines && !records.Later(d.Deadline, m.Now()) }
	if diagnosis.IsOpen(a.GetDiagnosis()) && (isOverdue(a.Diagnosis) || !m.awaitsEvidence(a)) {
		m.concludeDiagnosis(a)
	}
	for _, id := range a.GetUndiagnosedSteps() {
		step := m.State.Step(a.JobId, a.Number, id)
		if diagnosis.IsOpen(step.Diagnosis) && (isOverdue(step.Diagnosis) || !m.awaitsChecks(step)) {
			m.concludeGroupDiagnosis(step)
		}
	}
}

func (m *Manager) awaitsEvidence(a *apiv1.Attempt) bool {
	return a.AwaitsVerdict || m.awaited.Any(a.Unaccounted, func(node uint32) bool { return isUnheard(m.View(), a, node) && !diagnosis.IsLost(m.State.Node(node)) })
}

// isUnheard reports whether a node that has not confirmed its cleanup has a part in the diagnosis, and is not known to have failed.
func isUnheard(v *state.View, a *apiv1.Attempt, node uint32) bool {
	hasLeft := slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node })
	return !hasLeft && v.Node(node).Spec.Name != a.FaultNode
}

// ConcludeEvidence draws the last conclusions about an attempt whose nodes have all confirmed their cleanup. It returns the attempt.
func (m *Manager) ConcludeEvidence(a *apiv1.Attempt) *apiv1.Attempt {
	if diagnosis.IsOpen(a.Diagnosis) {
		m.concludeDiagnosis(a)
		a = m.State.Attempt(a.JobId, a.Number)
	}
	a = m.concludeFirstError(m.warnOfFailedLastStep(m.diagnoseSelfRequeue(a)))
	m.skipAfterLateNaN(a)
	SkipStaleStages(m.Tx, a)
	return a
}

// concludeDiagnosis makes an open diagnosis with the evidence at hand, and carries it out.
func (m *Manager) concludeDiagnosis(a *apiv1.Attempt) {
	a = m.recordFirstError(a)
	more := []*apiv1.Evidence{diagnosis.OfFirstFailure(m.View(), diagnosis.FailedStep(m.View(), a), a.FirstError)}
	if a.Diagnosis.Symptom == records.ClassHang || a.BadOutput != nil { // Its tasks were killed, and whichever failed of that shows nothing.
		more = []*apiv1.Evidence{diagnosis.OfBadOutput(a)}
	}
	skipAfterBadOutput(m.Tx, a)
	SkipStaleStages(m.Tx, a) // They are no progress.
	for _, node := range a.Unaccounted {
		if isUnheard(m.View(), a, node) {
			more = append(more, diagnosis.OfUnheard(m.State.Node(node)))
		}
	}
	c := caseOf(m.View(), a, diagnosis.With(a.Diagnosis, more...))
	a, d := m.diagnoseUnlessDrilled(a, c)
	m.closeDiagnosis(a, d)
	if diagnosis.IsPause(c, d) {
		m.Blame.ClearSuspects(m.State.Job(a.JobId), c.Suspects)
		m.announceFailingStarts(m.State.Job(a.JobId), d)
	}
	job := m.State.Job(a.JobId)
	switch {
	case d.Remedy == apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT:
		m.Blame.AvoidSuspects(a, nil, c, d, d.BlamedNodes...)
	case d.Remedy == apiv1.Diagnosis_REMEDY_SKIP_CHECKPOINT:
		ledger.SkipTo(m.Tx, job, c.Older)
		m.Blame.ClearSuspects(m.State.Job(job.Id), c.Suspects)
	case d.Action == records.ActionHold || diagnosis.IsFailureByDesign(c, d):
		ledger.Unskip(m.Tx, job, d.Streak.SkippedStep)
		m.Blame.ClearSuspects(m.State.Job(job.Id), c.Suspects)
	}
	m.advanceTrial(a, c, d)
	m.QueueRemedyReview(a)
	if d.Failure == records.ClassHardware {
		m.chargeBlamedNodes(a, d)
	}
	m.reportNodeError(m.State.Attempt(a.JobId, a.Number))
}

// AbandonDiagnosis closes an open diagnosis for a command that cancels or requeues the job, as verb says, and returns the attempt.
func (m *Manager) AbandonDiagnosis(a *apiv1.Attempt, verb string) *apiv1.Attempt {
	if !diagnosis.IsOpen(a.GetDiagnosis()) {
		return a
	}
	message := fmt.Sprintf("%s %s the job before the evidence was complete", m.Caller().Name, verb)
	m.closeDiagnosis(a, diagnosis.Abandon(caseOf(m.View(), a, a.Diagnosis), a.Failure, message))
	return m.State.Attempt(a.JobId, a.Number)
}

// closeDiagnosis stores a diagnosis in place of the open one, and with it what follows on the attempt.
func (m *Manager) closeDiagnosis(a *apiv1.Attempt, d *apiv1.Diagnosis) {
	job, f := m.State.Job(a.JobId), m.followDiagnosis(a, d)
	next := state.CopyAttempt(a)
	next.Failure, next.Revision = d.Failure, m.Revision
	m.dropPairSearch(next)
	if d.Failure == records.ClassHardware && (a.Failure != records.ClassHardware || len(d.BlamedNodes) > 0) {
		next.EndSentence = d.CauseMessage
	}
	if d.Failure == records.ClassHardware && len(d.BlamedNodes) > 0 && !d.BlamesByOutput {
		next.FaultNode = d.BlamedNodes[0]
	}
	e := outcome.Ending{Class: d.Failure, Message: next.EndSentence, At: a.EndTime, Exit: outcome.Exit{Code: job.Status.ExitCode, Signal: job.Status.ExitSignal}}
	if d.DelayS > 0 {
		e.NotBefore = &timestamppb.Timestamp{Seconds: m.Now().Seconds + int64(d.DelayS), Nanos: m.Now().Nanos}
		e.Message = d.CauseMessage + "; " + d.ActionMessage
	}
	reason := m.Attempts.RecordOutcome(job, a, next, e, f)
	m.State.PutAttempt(next)
	totals.CountFailure(m.Tx, d.Failure)
	incidents.RecordAttempt(m.Tx, next)
	m.Devices.DropKept(next, func(l *apiv1.Leftover) bool {
		return next.KeepUntil == nil || records.IsBlamed(next, m.State.Node(l.Node))
	})
	m.ChangeJob(job, func(s *apiv1.JobStatus) { m.Attempts.ShowOutcome(s, next, e, f, reason) })
}

// chargeBlamedNodes charges the failed nodes that the end of the attempt has not. None is charged for an outage that took many.
func (m *Manager) chargeBlamedNodes(a *apiv1.Attempt, d *apiv1.Diagnosis) {
	followsOutage := m.State.Outage() != nil && outcome.IsWithinFaultWindow(m.State.Outage().EndTime, m.Now())
	for _, e := range d.Evidence {
		isCharged := e.Kind == apiv1.Evidence_KIND_CHECK_FAILED || e.Kind == apiv1.Evidence_KIND_NODE_FAILED && !followsOutage
		if isCharged && e.Node != a.FaultNode && slices.Contains(d.BlamedNodes, e.Node) {
			m.Blame.RecordHardwareFault(m.State.NodeByName(e.Node).GetNumber(), a.JobId, e.Message)
		}
	}
}
