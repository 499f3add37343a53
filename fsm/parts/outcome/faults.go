package outcome

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// replacementWindowS is for how long a replacement explains the failure of its job. NCCL's timeout is 10 minutes.
	replacementWindowS = 900

	// faultWindowS is for how long a fault explains a failure. TCP may take that long to notice a broken connection.
	faultWindowS = 120
)

// weighInfrastructureFaults changes the class of a program's failure that a recorded fault explains.
func (m *Manager) weighInfrastructureFaults(a *apiv1.Attempt, e Ending) Ending {
	if e.Class != apiv1.FailureClass_FAILURE_CLASS_USER_CODE {
		return e
	}
	if change := replacementBefore(a, cmp.Or(e.At, m.Now())); change != nil {
		e.Symptom, e.Class, e.Message = e.Class, records.ClassHardware, "the job failed after it had lost a node: "+change.Message
		return e
	}
	lastStep := records.LastWorkStep(m.View(), a.JobId, a.Number)
	for _, f := range slices.Backward(a.InfrastructureFaults) {
		if explainsFailure(f, lastStep, cmp.Or(e.At, m.Now())) {
			e.Symptom, e.Class, e.Message = e.Class, ClassOfFault(m.View(), a, f), "the job failed after a fault of the cluster: "+f.Message
			e.Survived = m.State.Job(a.JobId).Spec.NoKill
			break
		}
	}
	return e
}

// ClassOfFault is control-plane only if the state itself has recorded an outage during the attempt: that class uses no restart
// budget, so a job's word is not enough.
func ClassOfFault(v *state.View, a *apiv1.Attempt, f *apiv1.InfrastructureFault) apiv1.FailureClass {
	needsControllers := f.Kind == records.FaultNoController || f.Kind == records.FaultNotPrepared
	if needsControllers && records.HadOutageSince(v, a.StartTime) && IsWithinFaultWindow(v.Outage().EndTime, f.Time) {
		return records.ClassControlPlane
	}
	return records.ClassHardware
}

// explainsFailure reports whether a fault can be why an attempt failed at its end. lastStep is nil if it had no step.
func explainsFailure(f *apiv1.InfrastructureFault, lastStep *apiv1.Step, end *timestamppb.Timestamp) bool {
	switch {
	case lastStep != nil && records.Later(lastStep.CreateTime, f.Time):
		return false // The job has got over the fault.
	case IsWithinFaultWindow(f.Time, end):
		return true
	case lastStep == nil, lastStep.EndTime != nil && !IsWithinFaultWindow(lastStep.EndTime, end):
		return false
	}
	// The job has failed with its last step, whose other tasks may have run or hung for long after the fault.
	hitThisStep := f.StepId != nil && *f.StepId == lastStep.Id
	return hitThisStep || lastStep.FirstFailure != nil && IsWithinFaultWindow(f.Time, lastStep.FirstFailure.Time)
}

// IsWithinFaultWindow also holds if the effect seems to be earlier, because a fault is dated when its report arrives.
func IsWithinFaultWindow(cause, effect *timestamppb.Timestamp) bool {
	return effect.Seconds-cause.Seconds <= faultWindowS
}

// replacementBefore returns the replacement that may have made the other groups fail at some time; nil if there is none.
func replacementBefore(a *apiv1.Attempt, end *timestamppb.Timestamp) *apiv1.NodeChange {
	for _, c := range slices.Backward(a.Membership.GetChanges()) {
		if c.Slot != nil && (c.RestartTime == nil || end.Seconds-c.RestartTime.Seconds <= replacementWindowS) {
			return c
		}
	}
	return nil
}
