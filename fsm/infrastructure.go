package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/outage"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
)

// A program cannot say that the cluster has failed it: it just exits with an error. So faults of the cluster are recorded with the
// attempt as they happen, and weighed if it ends as user-code. None is charged to a node, because none shows which node is at fault.

const (
	faultTasksLost    = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_TASKS_LOST
	faultNotPrepared  = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NOT_PREPARED
	faultInputCut     = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_INPUT_CUT
	faultPeerSilent   = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_SILENT
	faultPeerRefused  = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_REFUSED
	faultNoController = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NO_CONTROLLER

	stepNodeFail = apiv1.StepState_STEP_STATE_NODE_FAIL

	// faultWindowS is for how long a fault explains a failure. TCP may take that long to notice a broken connection.
	faultWindowS = 120
)

// takeInfrastructureFault takes in a node's report of a fault.
func (m *Machine) takeInfrastructureFault(node uint32, line *logv1.TaskReport, f *apiv1.InfrastructureFault) *apiv1.ErrorDetail {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil || a.State != attemptRunning || !slices.Contains(a.Unaccounted, node) {
		return nil
	}
	if refusal := bounds.CheckText("fault", f.Message, 2*bounds.MaxNameBytes); refusal != nil {
		return refusal
	}
	switch f.Kind {
	case faultTasksLost, faultInputCut:
		m.failStepByFault(a, node, f)
	case faultPeerRefused:
		if peer := m.s.NodeByName(f.Peer); peer != nil && !outage.AgentAway(peer) {
			m.recordInfrastructureFault(a, &apiv1.InfrastructureFault{Kind: f.Kind, Message: f.Message, Peer: f.Peer})
		}
	case faultPeerSilent, faultNoController:
		m.recordInfrastructureFault(a, &apiv1.InfrastructureFault{Kind: f.Kind, Message: f.Message})
	default:
		return txn.Refuse("REPORT_MALFORMED", txn.JobSubject(line.JobId), "line %d of the journal has a fault that nodes do not report", line.JournalId)
	}
	return nil
}

// failStepByFault keeps a step from completing that has lost tasks or input on a node, however its other tasks exit.
func (m *Machine) failStepByFault(a *apiv1.Attempt, node uint32, f *apiv1.InfrastructureFault) {
	step := m.s.Step(a.JobId, a.Number, f.GetStepId())
	if f.StepId == nil || step == nil || !slices.Contains(records.NodesOf(step.Placement), node) {
		return
	}
	// A step that failed on another node may have done so because of this fault. One that was cancelled or timed out has not.
	if !slices.Contains([]apiv1.StepState{apiv1.StepState_STEP_STATE_UNSPECIFIED, apiv1.StepState_STEP_STATE_FAILED}, step.FinalState) {
		return
	}
	fault := &apiv1.InfrastructureFault{Kind: f.Kind, Message: f.Message, StepId: f.StepId}
	a = m.recordInfrastructureFault(a, fault)
	if !state.StepEnded(step.State) {
		step = state.CopyStep(step)
		step.FinalState, step.EndSentence, step.Revision = stepNodeFail, f.Message, m.rev
		m.s.PutStep(step)
		if f.Kind == faultTasksLost && !step.Spec.GetNoKill() {
			m.orderStepEnd(step, stepNodeFail, f.Message)
		}
	}
	if f.Kind == faultTasksLost {
		m.restartAfterFault(a, fault)
	}
}

// recordInfrastructureFault stores a fault with a running attempt, in place of the last one of its kind, and returns the attempt.
func (m *Machine) recordInfrastructureFault(a *apiv1.Attempt, f *apiv1.InfrastructureFault) *apiv1.Attempt {
	if m.s.Level() < level.InfrastructureFaults {
		return a
	}
	f.Time = m.now()
	others := slices.DeleteFunc(slices.Clone(a.InfrastructureFaults), func(old *apiv1.InfrastructureFault) bool { return old.Kind == f.Kind })
	return m.storeInfrastructureFaults(a, append(others, f))
}

func (m *Machine) storeInfrastructureFaults(a *apiv1.Attempt, faults []*apiv1.InfrastructureFault) *apiv1.Attempt {
	next := state.CopyAttempt(a)
	next.InfrastructureFaults, next.Revision = faults, m.rev
	m.s.PutAttempt(next)
	return next
}

// forgetRefusalsBy is for a node whose agent or lease keeper has started. It has refused connections because no agent was listening,
// which does no harm to tasks.
func (m *Machine) forgetRefusalsBy(n *apiv1.Node) {
	isRefusal := func(f *apiv1.InfrastructureFault) bool { return f.Kind == faultPeerRefused && f.Peer == n.Spec.Name }
	for _, a := range slices.Collect(m.s.NodeAttempts(n.Number)) {
		if a.State == attemptRunning && slices.ContainsFunc(a.InfrastructureFaults, isRefusal) {
			m.storeInfrastructureFaults(a, slices.DeleteFunc(slices.Clone(a.InfrastructureFaults), isRefusal))
		}
	}
}

// restartAfterFault ends the attempt of a job that recovers automatically, because a step could not do its work. The script might
// go on and complete the job without that work. An attempt that was given notice ends as the notice says.
func (m *Machine) restartAfterFault(a *apiv1.Attempt, f *apiv1.InfrastructureFault) {
	if isGroupStep(m.s.Step(a.JobId, a.Number, f.GetStepId())) {
		return
	}
	if m.s.Job(a.JobId).Spec.AutomaticRecovery && a.State == attemptRunning && NoticeOf(a) == nil {
		m.finishAttempt(a, ending{class: classOfFault(&m.s.View, a, f), sentence: f.Message})
	}
}

// classOfFault is control-plane only if the state itself has recorded an outage during the attempt: that class uses no restart
// budget, so a job's word is not enough.
func classOfFault(v *View, a *apiv1.Attempt, f *apiv1.InfrastructureFault) apiv1.FailureClass {
	needsControllers := f.Kind == faultNoController || f.Kind == faultNotPrepared
	if needsControllers && hadOutageSince(v, a.StartTime) && isWithinFaultWindow(v.Outage().EndTime, f.Time) {
		return classControlPlane
	}
	return classHardware
}

// weighInfrastructureFaults changes the class of a program's failure that a recorded fault explains.
func (m *Machine) weighInfrastructureFaults(a *apiv1.Attempt, e ending) ending {
	if e.class != apiv1.FailureClass_FAILURE_CLASS_USER_CODE {
		return e
	}
	if change := replacementBefore(a, cmp.Or(e.at, m.now())); change != nil {
		e.symptom, e.class, e.sentence = e.class, classHardware, "the job failed after it had lost a node: "+change.Message
		return e
	}
	lastStep := m.s.LastStep(a.JobId, a.Number)
	for _, f := range slices.Backward(a.InfrastructureFaults) {
		if explainsFailure(f, lastStep, cmp.Or(e.at, m.now())) {
			e.symptom, e.class, e.sentence = e.class, classOfFault(&m.s.View, a, f), "the job failed after a fault of the cluster: "+f.Message
			e.survived = m.s.Job(a.JobId).Spec.NoKill
			break
		}
	}
	return e
}

// explainsFailure reports whether a fault can be why an attempt failed at its end. lastStep is nil if it had no step.
func explainsFailure(f *apiv1.InfrastructureFault, lastStep *apiv1.Step, end *timestamppb.Timestamp) bool {
	switch {
	case lastStep != nil && records.Later(lastStep.CreateTime, f.Time):
		return false // The job has got over the fault.
	case isWithinFaultWindow(f.Time, end):
		return true
	case lastStep == nil, lastStep.EndTime != nil && !isWithinFaultWindow(lastStep.EndTime, end):
		return false
	}
	// The job has failed with its last step, whose other tasks may have run or hung for long after the fault.
	hitThisStep := f.StepId != nil && *f.StepId == lastStep.Id
	return hitThisStep || lastStep.FirstFailure != nil && isWithinFaultWindow(f.Time, lastStep.FirstFailure.Time)
}

// isWithinFaultWindow also holds if the effect seems to be earlier, because a fault is dated when its report arrives.
func isWithinFaultWindow(cause, effect *timestamppb.Timestamp) bool {
	return effect.Seconds-cause.Seconds <= faultWindowS
}
