package fsm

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
	"github.com/muster-hpc/muster/fsm/internal/totals"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file collects the evidence about a failed attempt, and carries out its diagnosis. A node gives its evidence by confirming its
// cleanup: its conditions are then up to date.
//
// Invariants: while a diagnosis is open, the job keeps its nodes as if it restarted, and is not placed. An attempt that has ended on all
// its nodes has no open diagnosis.

// maxOtherFailedNodes keeps an attempt's record small when a rack fails.
const maxOtherFailedNodes = 64

// diagnoseAttempt opens the diagnosis of an attempt that is ending, or makes it at once if no further evidence can change it.
func (m *Machine) diagnoseAttempt(job *apiv1.Job, a *apiv1.Attempt, e ending) followUp {
	d := diagnosis.With(&apiv1.Diagnosis{Symptom: cmp.Or(e.symptom, e.class)}, evidenceOfEnding(&m.s.View, a, e), diagnosis.OfBadOutput(a))
	if e.class == classHang {
		d = diagnosis.With(d, hangs.Evidence(&m.s.View, a.Hang, len(a.Placement.Epochs))...)
	}
	mayHaveExitRule := e.class == classUserCode && diagnosis.MayHaveExitRule(job.Spec, m.s.Settings(), e.exit.code)
	needsEvidence := mayHaveExitRule || diagnosis.NeedsEvidence(job.Spec, m.s.Settings(), e.class) ||
		drills.MayHaveCaused(&m.s.View, a, e.class) || diagnosis.MayFollowMemoryRule(&m.s.View, job.Spec, e.class)
	if a.StartTime == nil || !needsEvidence {
		c := caseOf(&m.s.View, a, d)
		c.Permit = permit.For(m.tx(), a)
		return m.followDiagnosis(a, diagnosis.Diagnose(c))
	}
	d.IsThorough = diagnosis.CallsForThoroughChecks(&m.s.View, a)
	d.Deadline = diagnosis.Deadline(&m.s.View, d.IsThorough)
	m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
	return followUp{requeues: true, diagnosis: d}
}

// caseOf returns the case of an attempt that has ended, with its circumstances. found has its symptom and evidence.
func caseOf(v *View, a *apiv1.Attempt, found *apiv1.Diagnosis) diagnosis.Case {
	c := diagnosis.OfAttempt(v, a, found)
	c.Circumstances = diagnosis.Circumstances{
		HasRequestedRestart: restarts.IsPending(a),
		IsResizing:          isResizing(a),
		CanEvadeDrain:       canEvadeDrain(v, a),
		// It depends on whether the class is preemption, which no evidence changes.
		OwesNodes:             staysAway(v, a, found.Symptom),
		IsSuspendedByOperator: a.Suspension.GetByOperator(),
	}
	if c.Older != nil && (trainings.ResumesOtherTraining(v, a) || trainings.HasTornNextStage(v, a)) {
		c.Older = nil
	}
	c.HasLoadedBadSave = resumes.HasLoadedBadSave(v, a)
	if diagnosis.IsOpen(found) {
		describeIntent(v, a, &c)
		successor := v.Job(trainings.FindSuccessor(v, a, diagnosis.FailedStep(v, a)))
		// Only this job's own restart sets bad saves aside and remembers a hang, so a successor that waits is left waiting.
		needsOwnRestart := a.BadOutput != nil || found.Symptom == classHang
		if !needsOwnRestart || len(successor.GetSpec().GetDependencies()) == 0 {
			c.Successor = successor.GetId()
		}
	}
	return c
}

// evidenceOfEnding returns what is known when an attempt ends; nil if nothing is.
func evidenceOfEnding(v *View, a *apiv1.Attempt, e ending) *apiv1.Evidence {
	switch {
	case e.class == classHardware && e.fault != 0:
		return diagnosis.NodeFailed(v.Node(e.fault), e.sentence)
	case e.class == classHardware && (e.symptom != 0 || len(a.InfrastructureFaults) > 0):
		return &apiv1.Evidence{Kind: apiv1.Evidence_KIND_CLUSTER_FAULT, Message: e.sentence}
	case e.class == classControlPlane:
		return &apiv1.Evidence{Kind: apiv1.Evidence_KIND_OUTAGE, Message: e.sentence}
	}
	return nil
}

// followDiagnosis translates a diagnosis that is made.
func (m *Machine) followDiagnosis(a *apiv1.Attempt, d *apiv1.Diagnosis) followUp {
	f := followUp{diagnosis: d, requeues: d.Action != actionFail}
	f.Action, f.Stalled = d.Action, d.Streak.Stalled
	if d.Action == actionHold {
		f.Held = fmt.Sprintf("%s; the last failure: %s; fix the cause, then run: muster release %d", d.ActionMessage, d.CauseMessage, a.JobId)
	}
	if m.s.Level() == level.KeptSuspensions {
		f.Action = recordedAtLevel10(a, d.Action)
	}
	if !f.requeues && !diagnosis.IsOpen(a.Diagnosis) {
		f.diagnosis = nil // Most failed jobs end so, and their records should stay small.
	}
	return f
}

// takeEvidence adds what a node shows when its cleanup is confirmed, and returns the attempt. isAlive says that its agent has confirmed it.
func (m *Machine) takeEvidence(a *apiv1.Attempt, node uint32, isAlive bool) *apiv1.Attempt {
	h, index := holding(a, node)
	if !diagnosis.IsOpen(a.Diagnosis) || index < 0 {
		return a
	}
	m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
	n := m.s.Node(node)
	found := diagnosis.OfConditions(n, h.cpus, h.gpus)
	if !isAlive {
		found = diagnosis.NodeFailed(n, fmt.Sprintf("node %s went down", n.Spec.Name))
	}
	if found == nil {
		return a
	}
	next := state.CopyAttempt(a)
	next.Diagnosis, next.Revision = diagnosis.With(a.Diagnosis, found), m.rev
	m.s.PutAttempt(next)
	return next
}

// queueReviewOf notes a change of a node that may complete the evidence of its attempts.
func (m *Machine) queueReviewOf(before, n *apiv1.Node) {
	if m.s.Level() >= level.Diagnoses && (diagnosis.IsLost(n) || before.Untested && !n.Untested) {
		m.dueForReview = append(m.dueForReview, n.Owners...)
	}
}

// reviewDiagnoses runs at the end of a command, and makes the diagnoses whose evidence it has completed. Each may lead to another.
func (m *Machine) reviewDiagnoses() {
	for len(m.dueForReview)+len(m.endedGroups) > 0 {
		m.openGroupDiagnoses()
		due := m.dueForReview
		m.dueForReview = nil
		for _, key := range due {
			m.diagnoseIfDue(m.s.Attempt(state.UnpackAttempt(key)), false)
			m.noteOtherFailedNodes(m.s.Attempt(state.UnpackAttempt(key)))
			m.reviewDrilledResume(m.s.Attempt(state.UnpackAttempt(key)))
			m.reviewRemedies(m.s.Attempt(state.UnpackAttempt(key)))
		}
	}
}

// noteOtherFailedNodes records the nodes that have failed together with the one that ended an attempt without a diagnosis.
func (m *Machine) noteOtherFailedNodes(a *apiv1.Attempt) {
	if a.GetFailure() != classHardware || a.Diagnosis != nil {
		return
	}
	failed := slices.Clone(a.OtherFailedNodes)
	for _, node := range a.Unaccounted {
		if len(failed) == maxOtherFailedNodes {
			break
		}
		if n := m.s.Node(node); diagnosis.IsLost(n) && isUnheard(&m.s.View, a, node) && !slices.Contains(failed, n.Spec.Name) {
			failed = append(failed, n.Spec.Name)
		}
	}
	if len(failed) > len(a.OtherFailedNodes) {
		m.changeAttempt(a, func(a *apiv1.Attempt) { a.OtherFailedNodes = failed })
	}
}

// reviewAttempt is the leader's command about an attempt that waits for its nodes.
func (m *Machine) reviewAttempt(c *logv1.ReviewAttempt) *logv1.Result {
	a := m.s.Attempt(c.JobId, c.Attempt)
	if a == nil || a.State == attemptEnded {
		return txn.Refused(txn.Refuse("ATTEMPT_ENDED", txn.JobSubject(c.JobId), "attempt %d of job %d has ended on all its nodes", c.Attempt, c.JobId))
	}
	m.diagnoseIfDue(a, true)
	if a = m.s.Attempt(c.JobId, c.Attempt); hangs.IsOpen(a.Hang) && !records.Later(a.Hang.Deadline, m.now()) {
		m.endHungTasks(a)
	}
	m.endOverdueDrill(m.s.Attempt(c.JobId, c.Attempt))
	m.watch(m.s.Attempt(c.JobId, c.Attempt)).review()
	m.recordUnfencedNodes(m.s.Attempt(c.JobId, c.Attempt), c.Unfenced)
	m.scheduleRemedyReview(m.s.Attempt(c.JobId, c.Attempt))
	noteRecovery(m, c.JobId, c.Attempt)
	return &logv1.Result{Attempt: a.Number}
}

// diagnoseIfDue makes the diagnoses of an attempt and its groups that no node can add to. Only the leader enforces deadlines, because
// after an outage the nodes' reports may be on their way.
func (m *Machine) diagnoseIfDue(a *apiv1.Attempt, enforcesDeadlines bool) {
	a = m.reviewPairSearch(a, enforcesDeadlines)
	isOverdue := func(d *apiv1.Diagnosis) bool { return enforcesDeadlines && !records.Later(d.Deadline, m.now()) }
	if diagnosis.IsOpen(a.GetDiagnosis()) && (isOverdue(a.Diagnosis) || !m.awaitsEvidence(a)) {
		m.concludeDiagnosis(a)
	}
	for _, id := range a.GetUndiagnosedSteps() {
		step := m.s.Step(a.JobId, a.Number, id)
		if diagnosis.IsOpen(step.Diagnosis) && (isOverdue(step.Diagnosis) || !m.awaitsChecks(step)) {
			m.concludeGroupDiagnosis(step)
		}
	}
}

func (m *Machine) awaitsEvidence(a *apiv1.Attempt) bool {
	return slices.ContainsFunc(a.Unaccounted, func(node uint32) bool { return isUnheard(&m.s.View, a, node) && !diagnosis.IsLost(m.s.Node(node)) })
}

// isUnheard reports whether a node that has not confirmed its cleanup has a part in the diagnosis, and is not known to have failed.
func isUnheard(v *View, a *apiv1.Attempt, node uint32) bool {
	hasLeft := slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node })
	return !hasLeft && v.Node(node).Spec.Name != a.FaultNode
}

// concludeDiagnosis makes an open diagnosis with the evidence at hand, and carries it out.
func (m *Machine) concludeDiagnosis(a *apiv1.Attempt) {
	a = m.recordFirstError(a)
	more := []*apiv1.Evidence{diagnosis.OfFirstFailure(&m.s.View, diagnosis.FailedStep(&m.s.View, a), a.FirstError)}
	if a.Diagnosis.Symptom == classHang || a.BadOutput != nil { // Its tasks were killed, and whichever failed of that shows nothing.
		more = []*apiv1.Evidence{diagnosis.OfBadOutput(a)}
	}
	ledger.SkipAfterBadOutput(m.tx(), a, trainings.SavedBeforeBadOutput(&m.s.View, a))
	skipStaleStages(m.tx(), a) // They are no progress.
	for _, node := range a.Unaccounted {
		if isUnheard(&m.s.View, a, node) {
			more = append(more, diagnosis.OfUnheard(m.s.Node(node)))
		}
	}
	c := caseOf(&m.s.View, a, diagnosis.With(a.Diagnosis, more...))
	a, d := m.diagnoseUnlessDrilled(a, c)
	m.closeDiagnosis(a, d)
	if diagnosis.IsPause(c, d) {
		m.clearSuspects(m.s.Job(a.JobId), c.Suspects)
		m.announceFailingStarts(m.s.Job(a.JobId), d)
	}
	job := m.s.Job(a.JobId)
	switch {
	case d.Remedy == apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT:
		m.avoidSuspects(a, nil, c, d, d.BlamedNodes...)
	case d.Remedy == apiv1.Diagnosis_REMEDY_SKIP_CHECKPOINT:
		ledger.SkipTo(m.tx(), job, c.Older)
		m.clearSuspects(m.s.Job(job.Id), c.Suspects)
	case d.Action == actionHold || diagnosis.IsFailureByDesign(c, d):
		ledger.Unskip(m.tx(), job, d.Streak.SkippedStep)
		m.clearSuspects(m.s.Job(job.Id), c.Suspects)
	}
	m.advanceTrial(a, c, d)
	m.queueRemedyReview(a)
	if d.Failure == classHardware {
		m.chargeBlamedNodes(a, d)
	}
	m.reportNodeError(m.s.Attempt(a.JobId, a.Number))
}

// abandonDiagnosis closes an open diagnosis for a command that cancels or requeues the job, as verb says, and returns the attempt.
func (m *Machine) abandonDiagnosis(a *apiv1.Attempt, verb string) *apiv1.Attempt {
	if !diagnosis.IsOpen(a.GetDiagnosis()) {
		return a
	}
	message := fmt.Sprintf("%s %s the job before the evidence was complete", m.cmd.Principal.Name, verb)
	m.closeDiagnosis(a, diagnosis.Abandon(caseOf(&m.s.View, a, a.Diagnosis), a.Failure, message))
	return m.s.Attempt(a.JobId, a.Number)
}

// closeDiagnosis stores a diagnosis in place of the open one, and with it what follows on the attempt.
func (m *Machine) closeDiagnosis(a *apiv1.Attempt, d *apiv1.Diagnosis) {
	job, f := m.s.Job(a.JobId), m.followDiagnosis(a, d)
	next := state.CopyAttempt(a)
	next.Failure, next.Revision = d.Failure, m.rev
	m.dropPairSearch(next)
	if d.Failure == classHardware && (a.Failure != classHardware || len(d.BlamedNodes) > 0) {
		next.EndSentence = d.CauseMessage
	}
	if d.Failure == classHardware && len(d.BlamedNodes) > 0 && !d.BlamesByOutput {
		next.FaultNode = d.BlamedNodes[0]
	}
	e := ending{class: d.Failure, sentence: next.EndSentence, at: a.EndTime, exit: exit{job.Status.ExitCode, job.Status.ExitSignal}}
	if d.DelayS > 0 {
		e.notBefore = &timestamppb.Timestamp{Seconds: m.now().Seconds + int64(d.DelayS), Nanos: m.now().Nanos}
		e.sentence = d.CauseMessage + "; " + d.ActionMessage
	}
	reason := m.recordOutcome(job, a, next, e, f)
	m.s.PutAttempt(next)
	totals.CountFailure(m.tx(), d.Failure)
	incidents.RecordAttempt(m.tx(), next)
	m.dropKept(next, func(l *apiv1.Leftover) bool { return next.KeepUntil == nil || isBlamed(next, m.s.Node(l.Node)) })
	m.changeJob(job, func(s *apiv1.JobStatus) { m.showOutcome(s, next, e, f, reason) })
}

func isBlamed(a *apiv1.Attempt, n *apiv1.Node) bool {
	return slices.Contains(a.Diagnosis.GetBlamedNodes(), n.Spec.Name)
}

// chargeBlamedNodes charges the failed nodes that the end of the attempt has not. None is charged for an outage that took many.
func (m *Machine) chargeBlamedNodes(a *apiv1.Attempt, d *apiv1.Diagnosis) {
	followsOutage := m.s.Outage() != nil && isWithinFaultWindow(m.s.Outage().EndTime, m.now())
	for _, e := range d.Evidence {
		isCharged := e.Kind == apiv1.Evidence_KIND_CHECK_FAILED || e.Kind == apiv1.Evidence_KIND_NODE_FAILED && !followsOutage
		if isCharged && e.Node != a.FaultNode && slices.Contains(d.BlamedNodes, e.Node) {
			m.recordHardwareFault(m.s.NodeByName(e.Node).GetNumber(), a.JobId, e.Message)
		}
	}
}

// resumesFromProgress reports whether a starting attempt shows progress of the one before, which that one's diagnosis may not have known:
// local checkpoints, or the last saves of a first node that died.
func resumesFromProgress(v *View, a *apiv1.Attempt) bool {
	if v.Level() < level.Diagnoses {
		return showsProgress(v, a)
	}
	last, resume := lastStartedBefore(v, a), cmp.Or(a.LocalResume, a.Resume)
	if skipped := v.Job(a.JobId).Status.Streak.GetSkippedStep(); last == nil || resume == nil || skipped > 0 && resume.Step <= skipped {
		return false
	}
	if v.Level() >= level.VerifiedResumes && a.LocalResume == nil && resumes.RepeatsStep(v, last, resume) {
		return false
	}
	return showsProgress(v, a) || resume.Attempt == last.Number && resume.Step > cmp.Or(last.LocalResume, last.Resume).GetStep()
}
