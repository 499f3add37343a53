package trainings

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SweepHint ends a message about a job that has been stopped as a chain of stages.
const SweepHint = "; if its trainings do not build on each other, add the line #SBATCH --trainings=independent"

// isSweep reports whether a job's trainings are independent. Only its owner can know that, so guess is asked only for a job that
// was submitted below level.Verdicts.
func isSweep(v *state.View, job uint32, guess func() bool) bool {
	if declared := v.Job(job).Spec.Recovery.GetTrainings(); declared != apiv1.Trainings_TRAININGS_UNSPECIFIED {
		return declared == apiv1.Trainings_TRAININGS_INDEPENDENT
	}
	return guess()
}

func isDeclaredSweep(v *state.View, job uint32) bool {
	return isSweep(v, job, func() bool { return false })
}

func isRelationDeclared(v *state.View, job uint32) bool {
	return v.Job(job).Spec.Recovery.GetTrainings() != apiv1.Trainings_TRAININGS_UNSPECIFIED
}

// MayBeUndeclaredSweep reports whether a job counts as a chain of stages, and has shown more than one training.
func MayBeUndeclaredSweep(v *state.View, a *apiv1.Attempt) bool {
	if v.Job(a.JobId).Spec.Recovery.GetTrainings() != apiv1.Trainings_TRAININGS_STAGES {
		return false
	}
	saves := v.Ledger(a.JobId)
	isElsewhere := func(c *apiv1.Checkpoint) bool { return path.Dir(c.Path) != path.Dir(saves[0].Path) }
	trained := slices.DeleteFunc(stepsOf(v, a), func(s *step) bool { return !s.hasTrained })
	return len(trained) > 1 || slices.ContainsFunc(saves, isElsewhere)
}
