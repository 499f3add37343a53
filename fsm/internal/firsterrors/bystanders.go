package firsterrors

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file finds the steps whose errors and failures have not ended their attempt.

// lateSignS is how long after a crash the last step of its training may be read.
const lateSignS = 5

// Bystanders tells such steps of one attempt. The zero value knows none.
type Bystanders struct {
	isKnown bool
	spec    *apiv1.JobSpec
	// lastSignS is the attempt's last sign of progress.
	lastSignS int64
	script    *apiv1.Step
	// lastCrashed is the srun that was the last to end of an error of its own; it may be nil.
	lastCrashed *apiv1.Step
	// farewells are the fingerprints of what steps have printed when they were stopped.
	farewells []uint64
}

// FindBystanders is for an attempt that has ended.
func FindBystanders(v *state.View, a *apiv1.Attempt) (b Bystanders) {
	if v.Level() < level.OwnEvidence {
		return b
	}
	b.isKnown, b.lastSignS = true, a.Watch.GetLastSignTime().GetSeconds()
	b.spec, b.script = v.Job(a.JobId).Spec, v.Step(a.JobId, a.Number, state.BatchStep)
	for step := range v.AttemptSteps(a.JobId, a.Number) {
		switch {
		case step.Id == state.BatchStep || jobroles.IsServiceStep(b.spec, step.Spec):
		case b.wasStopped(step):
			if step.FirstError != nil {
				b.farewells = append(b.farewells, step.FirstError.Fingerprint)
			}
		case hasCrashed(step) && (b.lastCrashed == nil || records.Later(step.EndTime, b.lastCrashed.EndTime)):
			b.lastCrashed = step
		}
	}
	return b
}

// Has reports whether a step was stopped on purpose, or the attempt has got over its failure.
func (b Bystanders) Has(step *apiv1.Step) bool {
	if !b.isKnown || step.Id == state.BatchStep {
		return false
	}
	hasGroupRestarted := step.Diagnosis.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
	if jobroles.IsServiceStep(b.spec, step.Spec) { // A server logs errors that it survives.
		return hasGroupRestarted || !rolestate.HasFailed(b.spec, step) || step.FirstFailure == nil
	}
	return hasGroupRestarted || b.wasStopped(step) || b.isOutlived(step, b.lastCrashed) || b.isOutlived(step, b.script)
}

// wasStopped reports whether a step was sound until it was cancelled, or until its script succeeded. A server often
// answers that with a traceback.
func (b Bystanders) wasStopped(step *apiv1.Step) bool {
	if step.FinalState != apiv1.StepState_STEP_STATE_CANCELLED {
		return false
	}
	if step.EndOrderTime == nil {
		return step.FirstFailure == nil && b.script.GetState() == apiv1.StepState_STEP_STATE_COMPLETED
	}
	hasFailedBefore := step.FirstFailure != nil && !records.Later(step.FirstFailure.Time, step.EndOrderTime)
	hadError := IsCause(step.FirstError) && !records.Later(step.FirstError.Time, step.EndOrderTime)
	return !hasFailedBefore && !hadError
}

// isOutlived reports whether the training has gone on after a step's end, and a later step has then died of another
// error. later may be nil.
func (b Bystanders) isOutlived(step, later *apiv1.Step) bool {
	if step.EndTime == nil || !hasCrashed(later) || !records.Later(later.EndTime, step.EndTime) {
		return false
	}
	return b.lastSignS > step.EndTime.Seconds+lateSignS && later.FirstError.Fingerprint != step.FirstError.GetFingerprint()
}

// isFarewell reports whether an error in the script's output is the copy of what a stopped step has printed.
func (b Bystanders) isFarewell(e *apiv1.ProgramError) bool {
	return slices.Contains(b.farewells, e.Fingerprint)
}

// hasCrashed reports whether a step, which may be nil, has ended of an error of its own.
func hasCrashed(step *apiv1.Step) bool {
	return step.GetEndTime() != nil && weightOf(step.FirstError) >= weightOfFatalCause
}
