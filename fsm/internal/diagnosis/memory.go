package diagnosis

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// MayFollowMemoryRule reports whether the failure of a job's script counts as a lack of memory if its step was killed
// for that. It does only under a rule about memory, so that a rule for user-code alone keeps covering such a job.
func MayFollowMemoryRule(v *state.View, spec *apiv1.JobSpec, class apiv1.FailureClass) bool {
	return v.Level() >= level.MemoryRules && class == userCode && hasRuleFor(spec, v.Settings(), outOfMemory)
}

func wasKilledForMemory(step *apiv1.Step) bool {
	return step.GetState() == apiv1.StepState_STEP_STATE_OUT_OF_MEMORY ||
		slices.ContainsFunc(step.GetExits(), (*apiv1.TaskExit).GetOutOfMemory)
}
