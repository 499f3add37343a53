package scripts

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// DecidesOutcome reports whether a job's steps can fail an attempt.
func DecidesOutcome(spec *apiv1.JobSpec) bool {
	return IsScript(spec) && policy.Acts(spec, policy.FailedStep)
}

// IsScript reports whether a job is a script whose steps may be trainings of their own, unlike those of replica groups.
func IsScript(spec *apiv1.JobSpec) bool {
	return spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && spec.Recovery.GetGroupSize() == 0
}

// HasFailed reports whether a step, which may be nil, has ended by an error of its tasks.
func HasFailed(s *apiv1.Step) bool {
	return s.GetState() == apiv1.StepState_STEP_STATE_FAILED || s.GetState() == apiv1.StepState_STEP_STATE_OUT_OF_MEMORY
}

// IsOtherError reports whether tasks have failed, and not of a signal that asks them to stop.
func IsOtherError(x *apiv1.TaskExit) bool {
	const sigint, sigterm, shellOffset = 2, 15, 128
	isStop := slices.Contains([]uint32{sigint, sigterm}, cmp.Or(x.Signal, x.Code-shellOffset))
	return x.Code+x.Signal > 0 && !isStop
}

// IsStray reports whether a record is of a process that has crashed without a step or a save.
func IsStray(r *apiv1.TrainingProcess) bool {
	return r.Reached == nil && r.Directory == 0 && r.Exit != nil
}

// HasDroppedTrial reports whether a step of an attempt was killed for diverging.
func HasDroppedTrial(v *state.View, a *apiv1.Attempt) bool {
	for step := range records.WithoutServices(v, v.AttemptSteps(a.JobId, a.Number)) {
		if step.Divergence != nil {
			return true
		}
	}
	return false
}

// NumberGroupSruns returns, by step id, which srun of an attempt has created each step of a replica group. The first is 1.
func NumberGroupSruns(v *state.View, a *apiv1.Attempt) map[uint32]int {
	ofStep, ofGroup, latest := map[uint32]int{}, map[uint32]int{}, 0
	for s := range v.AttemptSteps(a.JobId, a.Number) {
		if group := s.Spec.GetGroup(); group != nil && s.Spec.Role == nil {
			if group.Restarts == 0 && ofGroup[group.Index] == latest {
				latest++
			}
			ofStep[s.Id], ofGroup[group.Index] = latest, latest
		}
	}
	return ofStep
}

// IsOutlivedGroup reports whether a step is that of a failed replica group, which was restarted or stopped while
// the others went on.
func IsOutlivedGroup(s *apiv1.Step) bool {
	action := s.Diagnosis.GetAction()
	return (action == records.ActionInPlace || action == records.ActionHold) && s.Spec.Role == nil
}
