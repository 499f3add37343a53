package resumes

import (
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// CompareSavedByRole is CompareSaved for a role that has restarted within its attempt, and so has a resume point of its own.
func CompareSavedByRole(v *state.View, a *apiv1.Attempt, saved *apiv1.Checkpoint) *apiv1.AttemptWarning {
	if a.Roles == nil || saved.Step == 0 {
		return nil
	}
	for step := range records.WithoutServices(v, v.LiveSteps(a.JobId, a.Number)) {
		hasRestarted := jobroles.IsReplica(step.Spec) && step.Spec.Group.Restarts > 0 && step.StartTime != nil
		if hasRestarted && saved.Step < step.Resume.GetStep() && records.Later(saved.ModifyTime, step.StartTime) && isSameSeries(saved, step.Resume) {
			return resumedEarlier("saved", saved.Step, step.Resume.Step)
		}
	}
	return nil
}
