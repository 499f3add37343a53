package fsm

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Tasks that hang are killed only when all their nodes have inspected them: once one is killed, its peers fail and show nothing.

// inspectHang asks the nodes of a hung attempt, or of its step if that is not nil, for their ranks' progress and stacks.
func (m *Machine) inspectHang(a *apiv1.Attempt, step *apiv1.Step, message string) {
	if hangs.IsOpen(a.Hang) && (step != nil || a.Hang.StepId == nil) {
		return
	}
	placement, id := a.Placement, (*uint32)(nil)
	if step != nil {
		placement, id = step.Placement, new(step.Id)
	}
	nodes := presentNodes(a, placement)
	before := &apiv1.HangReport{Number: max(a.Hang.GetNumber(), a.Watch.GetInspections())}
	m.changeAttempt(a, func(a *apiv1.Attempt) { a.Hang = hangs.Open(&m.s.View, before, id, nodes, message) })
	m.touchPlacement(placement)
}

// presentNodes returns the nodes of a placement that still have a part in an attempt.
func presentNodes(a *apiv1.Attempt, placement *apiv1.Placement) []uint32 {
	isPresent := setOf(a.Unaccounted)
	return slices.DeleteFunc(records.NodesOf(placement), func(n uint32) bool { return !isPresent[n] })
}

func (m *Machine) takeHangInspection(n *apiv1.Node, line *logv1.TaskReport, part *logv1.HangInspected) {
	a := m.attemptOf(line.JobId, line.Fence)
	if part.Number > inspectionNumbers {
		m.watch(a).takeAnswer(n, part)
		return
	}
	if !hangs.IsOpen(a.GetHang()) || a.Hang.Number != part.Number || !slices.Contains(a.Hang.Unanswered, n.Number) {
		return
	}
	if a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.Hang = hangs.Merge(a.Hang, n, part) }); len(a.Hang.Unanswered) == 0 {
		m.endHungTasks(a)
	}
}

// endHungTasks completes the report with the answers at hand, and ends the attempt or the step.
func (m *Machine) endHungTasks(a *apiv1.Attempt) {
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.Hang = hangs.Complete(&m.s.View, a.Hang) })
	if a.Hang.StepId == nil {
		if !m.watch(a).overruleTimeout() {
			failed := cmp.Or(a.Hang.LastTime, a.Watch.GetLastSignTime(), a.Progress.GetLastTime(), a.StartTime)
			m.finishAttempt(a, ending{class: classHang, sentence: a.Hang.Message, failed: failed})
		}
		return
	}
	if step := m.s.Step(a.JobId, a.Number, *a.Hang.StepId); step.GetState() == apiv1.StepState_STEP_STATE_RUNNING && !step.Ending {
		d := diagnosis.With(&apiv1.Diagnosis{Symptom: classHang}, hangs.Evidence(&m.s.View, a.Hang, len(step.Placement.Epochs))...)
		m.storeGroupDiagnosis(m.orderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, a.Hang.Message), d)
	}
}
