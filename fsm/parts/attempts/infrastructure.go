package attempts

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// A program cannot say that the cluster has failed it: it just exits with an error. So faults of the cluster are recorded with the
// attempt as they happen, and weighed if it ends as user-code. None is charged to a node, because none shows which node is at fault.

const (
	faultTasksLost   = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_TASKS_LOST
	faultInputCut    = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_INPUT_CUT
	faultPeerSilent  = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_SILENT
	faultPeerRefused = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_REFUSED
)

// TakeInfrastructureFault takes in a node's report of a fault.
func (m *Manager) TakeInfrastructureFault(node uint32, line *logv1.TaskReport, f *apiv1.InfrastructureFault) *apiv1.ErrorDetail {
	a := m.AttemptOf(line.JobId, line.Fence)
	if a == nil || a.State != records.AttemptRunning || !slices.Contains(a.Unaccounted, node) {
		return nil
	}
	if refusal := bounds.CheckText("fault", f.Message, 2*bounds.MaxNameBytes); refusal != nil {
		return refusal
	}
	switch f.Kind {
	case faultTasksLost, faultInputCut:
		m.failStepByFault(a, node, f)
	case faultPeerRefused:
		if peer := m.State.NodeByName(f.Peer); peer != nil && !outage.AgentAway(peer) {
			m.RecordInfrastructureFault(a, &apiv1.InfrastructureFault{Kind: f.Kind, Message: f.Message, Peer: f.Peer})
		}
	case faultPeerSilent, records.FaultNoController:
		m.RecordInfrastructureFault(a, &apiv1.InfrastructureFault{Kind: f.Kind, Message: f.Message})
	default:
		return txn.Refuse("REPORT_MALFORMED", txn.JobSubject(line.JobId), "line %d of the journal has a fault that nodes do not report", line.JournalId)
	}
	return nil
}

// failStepByFault keeps a step from completing that has lost tasks or input on a node, however its other tasks exit.
func (m *Manager) failStepByFault(a *apiv1.Attempt, node uint32, f *apiv1.InfrastructureFault) {
	step := m.State.Step(a.JobId, a.Number, f.GetStepId())
	if f.StepId == nil || step == nil || !slices.Contains(records.NodesOf(step.Placement), node) {
		return
	}
	// A step that failed on another node may have done so because of this fault. One that was cancelled or timed out has not.
	if !slices.Contains([]apiv1.StepState{apiv1.StepState_STEP_STATE_UNSPECIFIED, apiv1.StepState_STEP_STATE_FAILED}, step.FinalState) {
		return
	}
	fault := &apiv1.InfrastructureFault{Kind: f.Kind, Message: f.Message, StepId: f.StepId}
	a = m.RecordInfrastructureFault(a, fault)
	if !state.StepEnded(step.State) {
		step = state.CopyStep(step)
		step.FinalState, step.EndSentence, step.Revision = records.StepNodeFail, f.Message, m.Revision
		m.State.PutStep(step)
		if f.Kind == faultTasksLost && !step.Spec.GetNoKill() {
			m.OrderStepEnd(step, records.StepNodeFail, f.Message)
		}
	}
	if f.Kind == faultTasksLost {
		m.RestartAfterFault(a, fault)
	}
}

// RecordInfrastructureFault stores a fault with a running attempt, in place of the last one of its kind, and returns the attempt.
func (m *Manager) RecordInfrastructureFault(a *apiv1.Attempt, f *apiv1.InfrastructureFault) *apiv1.Attempt {
	if m.State.Level() < level.InfrastructureFaults {
		return a
	}
	f.Time = m.Now()
	others := slices.DeleteFunc(slices.Clone(a.InfrastructureFaults), func(old *apiv1.InfrastructureFault) bool { return old.Kind == f.Kind })
	return m.storeInfrastructureFaults(a, append(others, f))
}

func (m *Manager) storeInfrastructureFaults(a *apiv1.Attempt, faults []*apiv1.InfrastructureFault) *apiv1.Attempt {
	next := state.CopyAttempt(a)
	next.InfrastructureFaults, next.Revision = faults, m.Revision
	m.State.PutAttempt(next)
	return next
}

// ForgetRefusalsBy is for a node whose agent or lease keeper has started. It has refused connections because no agent was listening,
// which does no harm to tasks.
func (m *Manager) ForgetRefusalsBy(n *apiv1.Node) {
	isRefusal := func(f *apiv1.InfrastructureFault) bool { return f.Kind == faultPeerRefused && f.Peer == n.Spec.Name }
	for _, a := range slices.Collect(m.State.NodeAttempts(n.Number)) {
		if a.State == records.AttemptRunning && slices.ContainsFunc(a.InfrastructureFaults, isRefusal) {
			m.storeInfrastructureFaults(a, slices.DeleteFunc(slices.Clone(a.InfrastructureFaults), isRefusal))
		}
	}
}

// RestartAfterFault ends the attempt of a job that recovers automatically, because a step could not do its work. The script might
// go on and complete the job without that work. An attempt that was given notice ends as the notice says.
func (m *Manager) RestartAfterFault(a *apiv1.Attempt, f *apiv1.InfrastructureFault) {
	if records.IsGroupStep(m.State.Step(a.JobId, a.Number, f.GetStepId())) {
		return
	}
	if m.State.Job(a.JobId).Spec.AutomaticRecovery && a.State == records.AttemptRunning && records.NoticeOf(a) == nil {
		m.Finish(a, outcome.Ending{Class: outcome.ClassOfFault(m.View(), a, f), Message: f.Message})
	}
}
