package failures

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file collects the evidence about the failed step of a replica group, and carries out its diagnosis. The group's nodes are marked
// untested, and give their evidence by running their failure checks. srun reads from the diagnosis whether to create the step again.

const classOutOfMemory = apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY

// NoteGroupLoss tells the steps of a group why a node leaves them.
func (m *Manager) NoteGroupLoss(a *apiv1.Attempt, node uint32, change *apiv1.NodeChange) {
	if m.State.Level() < level.Diagnoses {
		return
	}
	for _, step := range slices.Collect(m.State.AttemptSteps(a.JobId, a.Number)) {
		isUndecided := !state.StepEnded(step.State) || diagnosis.IsOpen(step.Diagnosis)
		if !records.IsGroupStep(step) || !isUndecided || !slices.Contains(records.NodesOf(step.Placement), node) {
			continue
		}
		d := cmp.Or(step.Diagnosis, &apiv1.Diagnosis{Symptom: records.ClassPreemption})
		if change.Cause == records.CauseFailed {
			d = diagnosis.With(d, diagnosis.NodeFailed(m.State.Node(node), change.Message))
			d.Symptom = records.ClassHardware
		} else if h, _ := records.HeldOn(a, node); diagnosis.IsOpen(d) { // A failed check can have it replaced before the other nodes have answered.
			d = diagnosis.With(d, diagnosis.OfConditions(m.State.Node(node), h.CPUs, h.GPUs))
		}
		m.StoreGroupDiagnosis(step, d)
		m.QueueReview(a)
	}
}

// StoreGroupDiagnosis stores the diagnosis of a replica group's step.
func (m *Manager) StoreGroupDiagnosis(step *apiv1.Step, d *apiv1.Diagnosis) {
	next := state.CopyStep(step)
	next.Diagnosis, next.Revision = d, m.Revision
	m.State.PutStep(next)
	m.Attempts.NoteReplicaStep(next)
}

// NoteGroupStepEnded has the step of a replica group diagnosed at the end of the command.
func (m *Manager) NoteGroupStepEnded(step *apiv1.Step) {
	m.endedGroups = append(m.endedGroups, step)
}

// openGroupDiagnoses opens those of the steps that the command has ended.
func (m *Manager) openGroupDiagnoses() {
	ended := m.endedGroups
	m.endedGroups = nil
	for _, step := range ended {
		a, class := m.State.Attempt(step.JobId, step.Attempt), outcome.ClassOf(step.State)
		if class == classOutOfMemory && m.State.Level() < level.GroupMemory {
			class = records.ClassUserCode
		}
		if jobroles.IsReplica(step.Spec) {
			class = classOfReplica(m.View(), step)
		}
		hasFailed := class == records.ClassHardware || class == records.ClassUserCode || class == classOutOfMemory
		if a.State != records.AttemptRunning || !hasFailed {
			continue
		}
		d := diagnosis.With(cmp.Or(step.Diagnosis, &apiv1.Diagnosis{Symptom: class}))
		if d.Symptom == records.ClassUserCode || d.Symptom == classOutOfMemory {
			d = diagnosis.With(d, diagnosis.OfFirstFailure(m.View(), step, step.FirstError))
		}
		d.Deadline = diagnosis.Deadline(m.View(), false)
		m.StoreGroupDiagnosis(step, d)
		m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.UndiagnosedSteps = append(slices.Clone(a.UndiagnosedSteps), step.Id) })
		m.QueueReview(a)
		for _, n := range remainingNodesOf(m.View(), step) {
			if d.Symptom != records.ClassPreemption {
				m.ChangeNode(n, func(n *apiv1.Node) { n.Untested = true })
				m.State.Touch(n.Number)
			}
		}
	}
}

// classOfReplica returns the class of a replica's step that has ended; none unless that step needs a diagnosis of its own.
func classOfReplica(v *state.View, step *apiv1.Step) apiv1.FailureClass {
	r, position := rolestate.OfStep(v, step)
	wasStopped := step.Diagnosis.GetAction() == records.ActionInPlace
	switch {
	case r == nil || wasStopped || r.ScopeOf(r.State.Replicas[position]) == jobroles.ScopeJob:
		return apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	case r.Service && step.State == apiv1.StepState_STEP_STATE_COMPLETED:
		return records.ClassUserCode
	default:
		return outcome.ClassOf(step.State)
	}
}

// remainingNodesOf returns the nodes of a step that are still in its attempt.
func remainingNodesOf(v *state.View, step *apiv1.Step) (nodes []*apiv1.Node) {
	a := v.Attempt(step.JobId, step.Attempt)
	for _, number := range records.NodesOf(step.Placement) {
		if _, index := records.HeldOn(a, number); index >= 0 {
			nodes = append(nodes, v.Node(number))
		}
	}
	return nodes
}

func (m *Manager) awaitsChecks(step *apiv1.Step) bool {
	return slices.ContainsFunc(remainingNodesOf(m.View(), step), func(n *apiv1.Node) bool { return n.Untested && !diagnosis.IsLost(n) })
}

// concludeGroupDiagnosis makes an open diagnosis with the evidence at hand, and carries it out.
func (m *Manager) concludeGroupDiagnosis(step *apiv1.Step) {
	a := m.State.Attempt(step.JobId, step.Attempt)
	var more []*apiv1.Evidence
	for _, n := range remainingNodesOf(m.View(), step) {
		h, _ := records.HeldOn(a, n.Number)
		if n.Untested {
			more = append(more, diagnosis.OfUnheard(n))
		} else {
			more = append(more, diagnosis.OfConditions(n, h.CPUs, h.GPUs))
		}
	}
	caseOfStep, isReplica := diagnosis.OfGroup, jobroles.IsReplica(step.Spec)
	if isReplica {
		caseOfStep = diagnosis.OfReplica
	}
	c := caseOfStep(m.View(), step, diagnosis.With(step.Diagnosis, more...))
	if !records.IsServiceStep(m.View(), step) {
		c.Permit = permit.For(m.Tx, a)
	}
	d := diagnosis.Diagnose(c)
	staysStopped := d.Action != records.ActionInPlace && !isReplica // The srun of a role fails instead.
	m.StoreGroupDiagnosis(step, d)
	incidents.RecordGroup(m.Tx, step, d)
	m.ChangeAttempt(m.State.Attempt(a.JobId, a.Number), func(a *apiv1.Attempt) {
		a.UndiagnosedSteps = records.WithoutNode(a.UndiagnosedSteps, step.Id)
		if staysStopped {
			stopped := &apiv1.StoppedGroup{Index: step.Spec.Group.Index, Message: d.ActionMessage + "; the last failure: " + d.CauseMessage}
			a.StoppedGroups = append(attempts.WithoutStoppedGroup(a.StoppedGroups, stopped.Index), stopped)
		}
	})
	if staysStopped {
		m.announceStoppedGroup(m.State.Attempt(a.JobId, a.Number), d.Action == records.ActionHold)
		if m.State.Level() >= level.ConfirmedSuspects {
			m.Blame.ClearSuspects(m.State.Job(a.JobId), c.Suspects)
		}
	}
	for _, name := range d.BlamedNodes {
		m.removeBlamedNode(step, m.State.NodeByName(name).GetNumber(), c, d)
	}
	if d.BlamesByOutput {
		m.Blame.TestReportedNodes(a.JobId, c.Error, d.BlamedNodes)
		incidents.RecordNodeError(m.Tx, a, step, d.BlamedNodes)
	}
}

// removeBlamedNode takes a node out of a running attempt, unless it has left already.
func (m *Manager) removeBlamedNode(step *apiv1.Step, node uint32, c diagnosis.Case, d *apiv1.Diagnosis) {
	a := m.State.Attempt(step.JobId, step.Attempt)
	if _, index := records.HeldOn(a, node); index < 0 || a.State != records.AttemptRunning {
		return
	}
	if d.Remedy != apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT {
		m.Attempts.FailNode(a, outcome.Ending{Class: records.ClassHardware, FaultNode: node, Message: d.CauseMessage})
		return
	}
	m.Blame.AvoidSuspects(a, step, c, d, m.State.Node(node).Spec.Name)
	switch {
	case m.Attempts.MayVacate(a, node):
		m.Attempts.Vacate(a, node, &apiv1.NodeChange{Cause: records.CauseReported, Message: d.ActionMessage})
	case records.ReportOn(a, node) == nil: // The leader moves the whole job once it has a replacement.
		report := &apiv1.ReportedNode{Node: node, Message: d.ActionMessage}
		m.ChangeMembership(a, func(members *apiv1.NodeMembership) { members.Reported = append(slices.Clone(members.Reported), report) })
	}
}

// DropGroupDiagnoses forgets the open diagnoses of an attempt that is about to be stored as ended. Its own diagnosis takes their place.
func (m *Manager) DropGroupDiagnoses(next *apiv1.Attempt) {
	for _, id := range next.UndiagnosedSteps {
		m.StoreGroupDiagnosis(m.State.Step(next.JobId, next.Number, id), nil)
	}
	next.UndiagnosedSteps = nil
}

// announceStoppedGroup tells of the group that an attempt has stopped last. srun restarts a held one when the job is released.
func (m *Manager) announceStoppedGroup(a *apiv1.Attempt, isHeld bool) {
	job, group := m.State.Job(a.JobId), a.StoppedGroups[len(a.StoppedGroups)-1]
	notify.GroupStopped(m.Tx, job, group)
	if isHeld && policy.Acts(job.Spec, policy.Crash) {
		var stopped []int
		for _, g := range a.StoppedGroups {
			stopped = append(stopped, int(g.Index))
		}
		slices.Sort(stopped)
		which := fmt.Sprintf("group %d", group.Index)
		if len(stopped) > 1 {
			which = fmt.Sprintf("groups %s; %s", notation.FoldIndexes(stopped), which)
		}
		message := fmt.Sprintf("runs without replica %s: %s; fix the cause, then run: muster release %d", which, group.Message, job.Id)
		m.ChangeJob(job, func(s *apiv1.JobStatus) {
			s.Intervention = &apiv1.Intervention{Kind: records.InterventionStoppedGroups, Message: message, Time: m.Now()}
		})
	}
}
