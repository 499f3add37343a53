package progress

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/suspension"
)

// Tasks that hang are killed only when all their nodes have inspected them: once one is killed, its peers fail and show nothing.

// inspectHang asks the nodes of a hung attempt, or of its step if that is not nil, for their ranks' progress and stacks.
func (m *Manager) inspectHang(a *apiv1.Attempt, step *apiv1.Step, message string) {
	if hangs.IsOpen(a.Hang) && (step != nil || a.Hang.StepId == nil) {
		return
	}
	placement, id := a.Placement, (*uint32)(nil)
	if step != nil {
		placement, id = step.Placement, new(step.Id)
	}
	nodes := records.PresentNodes(a, placement)
	before := &apiv1.HangReport{Number: max(a.Hang.GetNumber(), a.Watch.GetInspections())}
	m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.Hang = hangs.Open(m.View(), before, id, nodes, message) })
	m.TouchPlacement(placement)
}

func (m *Manager) takeHangInspection(n *apiv1.Node, line *logv1.TaskReport, part *logv1.HangInspected) {
	a := m.AttemptOf(line.JobId, line.Fence)
	if part.Number > inspectionNumbers {
		m.watch(a).takeAnswer(n, part)
		return
	}
	if !hangs.IsOpen(a.GetHang()) || a.Hang.Number != part.Number || !slices.Contains(a.Hang.Unanswered, n.Number) {
		return
	}
	if a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.Hang = hangs.Merge(a.Hang, n, part) }); len(a.Hang.Unanswered) == 0 {
		m.endHungTasks(a)
	}
}

// endHungTasks completes the report with the answers at hand, and ends the attempt or the step.
func (m *Manager) endHungTasks(a *apiv1.Attempt) {
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.Hang = hangs.Complete(m.View(), a.Hang) })
	if step := findTrainerToRestart(m.View(), a); step != nil {
		a = m.RestartWatch(m.ChangeAttempt(a, func(a *apiv1.Attempt) {
			a.Hang = proto.CloneOf(a.Hang)
			a.Hang.StepId = new(step.Id)
		}))
	}
	if a.Hang.StepId == nil {
		if !m.watch(a).overruleTimeout() {
			failed := cmp.Or(a.Hang.LastTime, a.Watch.GetLastSignTime(), a.Progress.GetLastTime(), a.StartTime)
			m.Attempts.Finish(a, outcome.Ending{Class: records.ClassHang, Message: a.Hang.Message, Failed: failed})
		}
		return
	}
	if step := m.State.Step(a.JobId, a.Number, *a.Hang.StepId); step.GetState() == apiv1.StepState_STEP_STATE_RUNNING && !step.Ending {
		d := diagnosis.With(&apiv1.Diagnosis{Symptom: records.ClassHang}, hangs.Evidence(m.View(), a.Hang, len(step.Placement.Epochs))...)
		m.Failures.StoreGroupDiagnosis(m.Attempts.OrderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, a.Hang.Message), d)
	}
}

// takeHung ends an attempt that asked to be ended when it shows no progress any more.
func (m *Manager) takeHung(node uint32, line *logv1.TaskReport, h *logv1.Hung) *apiv1.ErrorDetail {
	a := m.AttemptOf(line.JobId, line.Fence)
	if a == nil || a.State != records.AttemptRunning || !slices.Contains(a.Unaccounted, node) {
		return nil
	}
	if m.State.Job(line.JobId).Spec.Recovery.GetHang() == nil {
		return txn.Refuse("HANG_NOT_ASKED", txn.JobSubject(line.JobId), "job %d did not ask to be ended when it shows no progress", line.JobId)
	}
	if suspension.Holds(a.Suspension) {
		return nil // Its node says so again if it still hangs when it goes on.
	}
	message := h.Sentence
	if message == "" || len(message) > bounds.MaxNameBytes {
		message = fmt.Sprintf("no sign of progress for %d s", h.SilentS)
	}
	a, mayEnd := permit.Action(m.Tx, a, policy.Timeout, message)
	if !mayEnd {
		return nil
	}
	if m.State.Level() >= level.HangReports {
		m.inspectHang(a, nil, message)
		m.watch(m.State.Attempt(a.JobId, a.Number)).noteTimeout(h.SilentSince)
		return nil
	}
	last := &timestamppb.Timestamp{Seconds: m.Now().Seconds - int64(h.SilentS), Nanos: m.Now().Nanos}
	m.Attempts.Finish(a, outcome.Ending{Class: records.ClassHang, Message: message, Failed: last})
	return nil
}
