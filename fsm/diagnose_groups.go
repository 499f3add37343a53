package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file collects the evidence about the failed step of a replica group, and carries out its diagnosis. The group's nodes are marked
// untested, and give their evidence by running their failure checks. srun reads from the diagnosis whether to create the step again.

const (
	// leastGroupHangS is the agents' least timeout for several nodes, whose progress arrives once a minute.
	leastGroupHangS = 150
	// autoGroupHangS stands in for the automatic timeout, because only agents know the pauses between training steps.
	autoGroupHangS = 600
	// autoGroupStartS is the same for the time before a group's first report, in which it loads and compiles.
	autoGroupStartS = 1800
)

// noteGroupLoss tells the steps of a group why a node leaves them.
func (m *Machine) noteGroupLoss(a *apiv1.Attempt, node uint32, change *apiv1.NodeChange) {
	if m.s.Level() < level.Diagnoses {
		return
	}
	for _, step := range slices.Collect(m.s.AttemptSteps(a.JobId, a.Number)) {
		isUndecided := !state.StepEnded(step.State) || diagnosis.IsOpen(step.Diagnosis)
		if !isGroupStep(step) || !isUndecided || !slices.Contains(records.NodesOf(step.Placement), node) {
			continue
		}
		d := cmp.Or(step.Diagnosis, &apiv1.Diagnosis{Symptom: classPreemption})
		if change.Cause == causeFailed {
			d = diagnosis.With(d, diagnosis.NodeFailed(m.s.Node(node), change.Message))
			d.Symptom = classHardware
		} else if h, _ := holding(a, node); diagnosis.IsOpen(d) { // A failed check can have it replaced before the other nodes have answered.
			d = diagnosis.With(d, diagnosis.OfConditions(m.s.Node(node), h.cpus, h.gpus))
		}
		m.storeGroupDiagnosis(step, d)
		m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
	}
}

func (m *Machine) storeGroupDiagnosis(step *apiv1.Step, d *apiv1.Diagnosis) {
	next := state.CopyStep(step)
	next.Diagnosis, next.Revision = d, m.rev
	m.s.PutStep(next)
}

// openGroupDiagnoses opens those of the steps that the command has ended.
func (m *Machine) openGroupDiagnoses() {
	ended := m.endedGroups
	m.endedGroups = nil
	for _, step := range ended {
		a, class := m.s.Attempt(step.JobId, step.Attempt), classOf(step.State)
		if class == classOutOfMemory && m.s.Level() < level.GroupMemory {
			class = classUserCode
		}
		hasFailed := class == classHardware || class == classUserCode || class == classOutOfMemory
		if a.State != attemptRunning || !hasFailed {
			continue
		}
		d := diagnosis.With(cmp.Or(step.Diagnosis, &apiv1.Diagnosis{Symptom: class}))
		if d.Symptom == classUserCode || d.Symptom == classOutOfMemory {
			d = diagnosis.With(d, diagnosis.OfFirstFailure(&m.s.View, step, step.FirstError))
		}
		d.Deadline = diagnosis.Deadline(&m.s.View, false)
		m.storeGroupDiagnosis(step, d)
		m.changeAttempt(a, func(a *apiv1.Attempt) { a.UndiagnosedSteps = append(slices.Clone(a.UndiagnosedSteps), step.Id) })
		m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
		for _, n := range remainingNodesOf(&m.s.View, step) {
			if d.Symptom != classPreemption {
				m.changeNode(n, func(n *apiv1.Node) { n.Untested = true })
				m.s.Touch(n.Number)
			}
		}
	}
}

func (m *Machine) changeAttempt(a *apiv1.Attempt, change func(*apiv1.Attempt)) *apiv1.Attempt {
	next := state.CopyAttempt(a)
	next.Revision = m.rev
	change(next)
	m.s.PutAttempt(next)
	return next
}

// remainingNodesOf returns the nodes of a step that are still in its attempt.
func remainingNodesOf(v *View, step *apiv1.Step) (nodes []*apiv1.Node) {
	a := v.Attempt(step.JobId, step.Attempt)
	for _, number := range records.NodesOf(step.Placement) {
		if _, index := holding(a, number); index >= 0 {
			nodes = append(nodes, v.Node(number))
		}
	}
	return nodes
}

func (m *Machine) awaitsChecks(step *apiv1.Step) bool {
	return slices.ContainsFunc(remainingNodesOf(&m.s.View, step), func(n *apiv1.Node) bool { return n.Untested && !diagnosis.IsLost(n) })
}

// concludeGroupDiagnosis makes an open diagnosis with the evidence at hand, and carries it out.
func (m *Machine) concludeGroupDiagnosis(step *apiv1.Step) {
	a := m.s.Attempt(step.JobId, step.Attempt)
	var more []*apiv1.Evidence
	for _, n := range remainingNodesOf(&m.s.View, step) {
		h, _ := holding(a, n.Number)
		if n.Untested {
			more = append(more, diagnosis.OfUnheard(n))
		} else {
			more = append(more, diagnosis.OfConditions(n, h.cpus, h.gpus))
		}
	}
	c := diagnosis.OfGroup(&m.s.View, step, diagnosis.With(step.Diagnosis, more...))
	c.Permit = permit.For(m.tx(), a)
	d := diagnosis.Diagnose(c)
	m.storeGroupDiagnosis(step, d)
	incidents.RecordGroup(m.tx(), step, d)
	m.changeAttempt(m.s.Attempt(a.JobId, a.Number), func(a *apiv1.Attempt) {
		a.UndiagnosedSteps = withoutNode(a.UndiagnosedSteps, step.Id)
		if d.Action != actionInPlace {
			stopped := &apiv1.StoppedGroup{Index: step.Spec.Group.Index, Message: d.ActionMessage + "; the last failure: " + d.CauseMessage}
			a.StoppedGroups = append(withoutStoppedGroup(a.StoppedGroups, stopped.Index), stopped)
		}
	})
	if d.Action != actionInPlace {
		m.announceStoppedGroup(m.s.Attempt(a.JobId, a.Number), d.Action == actionHold)
		if m.s.Level() >= level.ConfirmedSuspects {
			m.clearSuspects(m.s.Job(a.JobId), c.Suspects)
		}
	}
	for _, name := range d.BlamedNodes {
		m.removeBlamedNode(step, m.s.NodeByName(name).GetNumber(), c, d)
	}
	if d.BlamesByOutput {
		m.testReportedNodes(a.JobId, c.Error, d.BlamedNodes)
		incidents.RecordNodeError(m.tx(), a, step, d.BlamedNodes)
	}
}

func withoutStoppedGroup(groups []*apiv1.StoppedGroup, index uint32) []*apiv1.StoppedGroup {
	return slices.DeleteFunc(slices.Clone(groups), func(g *apiv1.StoppedGroup) bool { return g.Index == index })
}

// removeBlamedNode takes a node out of a running attempt, unless it has left already.
func (m *Machine) removeBlamedNode(step *apiv1.Step, node uint32, c diagnosis.Case, d *apiv1.Diagnosis) {
	a := m.s.Attempt(step.JobId, step.Attempt)
	if _, index := holding(a, node); index < 0 || a.State != attemptRunning {
		return
	}
	if d.Remedy != apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT {
		m.failNode(a, ending{class: classHardware, fault: node, sentence: d.CauseMessage})
		return
	}
	m.avoidSuspects(a, step, c, d, m.s.Node(node).Spec.Name)
	switch {
	case m.mayVacate(a, node):
		m.vacate(a, node, &apiv1.NodeChange{Cause: causeReported, Message: d.ActionMessage})
	case reportOn(a, node) == nil: // The leader moves the whole job once it has a replacement.
		report := &apiv1.ReportedNode{Node: node, Message: d.ActionMessage}
		m.changeMembership(a, func(members *apiv1.NodeMembership) { members.Reported = append(slices.Clone(members.Reported), report) })
	}
}

// dropGroupDiagnoses forgets the open diagnoses of an attempt that is about to be stored as ended. Its own diagnosis takes their place.
func (m *Machine) dropGroupDiagnoses(next *apiv1.Attempt) {
	for _, id := range next.UndiagnosedSteps {
		m.storeGroupDiagnosis(m.s.Step(next.JobId, next.Number, id), nil)
	}
	next.UndiagnosedSteps = nil
}

// noteGroupProgress records the progress of a node's group, and ends the groups that have shown none for too long before.
func (m *Machine) noteGroupProgress(a *apiv1.Attempt, node uint32, trainingStep uint64) {
	job := m.s.Job(a.JobId)
	hang := job.Spec.Recovery.GetHang()
	if m.s.Level() < level.Diagnoses || groupSizeOf(job) == 0 || hang == nil {
		return
	}
	steps := slices.DeleteFunc(slices.Collect(m.s.LiveSteps(a.JobId, a.Number)), func(s *apiv1.Step) bool {
		return !isGroupStep(s) || s.State != apiv1.StepState_STEP_STATE_RUNNING || s.Ending
	})
	own := slices.IndexFunc(steps, func(s *apiv1.Step) bool { return slices.Contains(s.Unreported, node) })
	if own < 0 {
		return
	}
	before := steps[own].Progress
	next := state.CopyStep(steps[own])
	if next.Progress, next.Revision = m.advanceProgress(before, trainingStep), m.rev; next.Progress == before {
		return
	}
	m.s.PutStep(next)
	// The comparison is with this group's previous report. After an outage or a suspension, the others' reports may be just behind this one.
	limitS := int64(max(cmp.Or(hang.TimeoutS, max(hang.LeastTimeoutS, autoGroupHangS)), leastGroupHangS))
	for _, other := range steps {
		since, patienceS := other.Progress.GetLastTime(), limitS
		if since == nil {
			since, patienceS = other.StartTime, int64(max(cmp.Or(hang.TimeoutS, autoGroupStartS), leastGroupHangS))
		}
		if before == nil || before.LastTime.Seconds-since.GetSeconds() <= patienceS || other.Progress == nil && !reportsByGroup(&m.s.View, next) {
			continue
		}
		message := fmt.Sprintf("group %d showed no progress for %d s while group %d went on",
			other.Spec.Group.Index, m.now().Seconds-since.GetSeconds(), next.Spec.Group.Index)
		kind := policy.Timeout
		if hang.NeedsTwoSignals {
			kind = policy.Standstill
		}
		if a, mayEnd := permit.Action(m.tx(), a, kind, message); mayEnd {
			m.inspectHang(a, other, message)
		}
	}
}

// reportsByGroup reports whether another group than a step's has shown progress. Otherwise one rank may be speaking for the whole job.
func reportsByGroup(v *View, step *apiv1.Step) bool {
	for other := range v.AttemptSteps(step.JobId, step.Attempt) {
		if other.Progress != nil && other.Spec.GetGroup().GetIndex() != step.Spec.Group.Index {
			return true
		}
	}
	return false
}
