package trainings

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// SweepHint ends a message about a job that has been stopped as a chain of stages.
const SweepHint = "; if its trainings do not build on each other, add the line #SBATCH --trainings=independent"

func isJudged(v *state.View, job uint32) bool { return policy.IsJudged(v.Job(job).Spec) }

// lastVerdict returns nil if a job has had none.
func lastVerdict(v *state.View, job uint32) *apiv1.Verdict {
	hasVerdict := func(a *apiv1.Attempt) bool { return a.Verdict != nil }
	return scripts.FindLast(v, v.Attempt(job, v.Job(job).Status.Attempt), hasVerdict).GetVerdict()
}

// HasSweep reports whether a job's trainings are the trials of a sweep.
func HasSweep(v *state.View, job uint32) bool {
	if !isJudged(v, job) {
		return released.HasSweep(v, job)
	}
	return v.Job(job).Spec.Recovery.Trainings == apiv1.Trainings_TRAININGS_INDEPENDENT
}

// MayRunSeveral reports whether a job may run more than one training.
func MayRunSeveral(v *state.View, job uint32) bool {
	if !isJudged(v, job) {
		return released.MayRunSeveral(v, job)
	}
	return HasSweep(v, job) || lastVerdict(v, job).GetHasSeveral()
}

// WasSavingAtItsEnd reports whether an attempt's last training is an srun that had saved, and has not completed.
func WasSavingAtItsEnd(v *state.View, a *apiv1.Attempt) (wasSaving bool) {
	if !isJudged(v, a.JobId) {
		return released.WasSavingAtItsEnd(v, a)
	}
	for s := range v.AttemptSteps(a.JobId, a.Number) {
		if s.TrainingDirectory != nil {
			wasSaving = *s.TrainingDirectory != 0 && s.State != apiv1.StepState_STEP_STATE_COMPLETED
		}
	}
	return wasSaving
}

// MayBeTrial reports whether an srun of a sweep has written a save, so that the script would go on to other trials without it.
func MayBeTrial(v *state.View, c *apiv1.Checkpoint) bool {
	if !isJudged(v, c.JobId) {
		return released.MayBeTrial(v, c)
	}
	return HasSweep(v, c.JobId) && hasSrun(v, c.JobId, c.Fence.GetAttempt(), c.Path)
}

// CannotBeToldApart reports whether an attempt's resume arguments may reach the wrong training.
func CannotBeToldApart(v *state.View, a *apiv1.Attempt) bool {
	if !isJudged(v, a.JobId) {
		return released.CannotBeToldApart(v, a)
	}
	return len(scripts.ResumeArgs(v.Job(a.JobId), a.Resume)) > 0 && lastVerdict(v, a.JobId).GetSharesStep()
}

// ResumesOtherTraining reports whether an attempt's resume point is of a training that has finished. Going back
// would then merely undo that training.
func ResumesOtherTraining(v *state.View, a *apiv1.Attempt) bool {
	if !isJudged(v, a.JobId) {
		return released.ResumesOtherTraining(v, a)
	}
	return a.Verdict.GetResumesFinished()
}

// MayBeginWithOther reports whether an attempt's first steps may be those of another training than the one that its
// resume point is for. If that one has an srun to itself, GiveOwnCheckpoint tells them apart instead. It is false for a
// job that is not judged.
func MayBeginWithOther(v *state.View, a *apiv1.Attempt) bool {
	before := records.LastStartedBefore(v, a).GetVerdict()
	if a.Resume == nil || !before.GetHasSeveral() && !before.GetHasFinished() {
		return false
	}
	runsNoSrun := v.Step(a.JobId, a.Number, 0) == nil
	return before.SharesStep || a.Resume.Found || runsNoSrun && !hasSrun(v, a.JobId, a.Resume.Attempt, a.Resume.Path)
}

// hasSrun reports whether a verdict has found that an srun of an attempt has written a save.
func hasSrun(v *state.View, job, attempt uint32, path string) bool {
	hasWritten := func(s *apiv1.Step) bool { return s.GetTrainingDirectory() == checkpoint.HashDirectory(path) }
	return slices.ContainsFunc(slices.Collect(v.AttemptSteps(job, attempt)), hasWritten)
}

// FindSuccessor returns the job that an attempt's script has submitted to continue its run after a failure; 0 if there is none.
func FindSuccessor(v *state.View, a *apiv1.Attempt, lastFailed *apiv1.Step) uint32 {
	if !isJudged(v, a.JobId) {
		return released.FindSuccessor(v, a, lastFailed)
	}
	return a.Verdict.GetSuccessorJobId()
}

// FindCrashedLast returns the step whose crash a script may have answered by requeueing its job; nil if there is none.
func FindCrashedLast(v *state.View, a *apiv1.Attempt) *apiv1.Step {
	if !isJudged(v, a.JobId) {
		return released.FindCrashedLast(v, a)
	}
	if a.Verdict == nil || a.Verdict.CrashedStepId == nil {
		return nil
	}
	return v.Step(a.JobId, a.Number, *a.Verdict.CrashedStepId)
}

// FollowsKilledTraining reports whether a new step has another command than the failed one before it, and is no smaller.
func FollowsKilledTraining(v *state.View, a *apiv1.Attempt, killed, next *apiv1.Step) bool {
	if !isJudged(v, a.JobId) {
		return released.FollowsKilledTraining(v, a, killed, next)
	}
	job := v.Job(a.JobId)
	return !slices.Equal(scripts.CommandOf(job, a, killed), scripts.CommandOf(job, a, next)) && next.NumTasks >= killed.NumTasks
}
