package resumes

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file finds a save that has diverged unnoticed: it could not be sampled, and an earlier job or too few lines had its NaN.

// JudgeOnlyNaN returns the failure of an attempt that has gone on from a save, and has printed only NaN; otherwise nil. Some
// programs print NaN until they have a first loss, so ask only once the attempt has saved or ended, or if this one is known not to.
func JudgeOnlyNaN(v *state.View, a *apiv1.Attempt) *apiv1.BadOutput {
	hasShownLoss := a.FiniteLoss != nil || slices.ContainsFunc(a.Samples, hasLoss)
	if v.Level() < level.SoundResumes || hasShownLoss || !hasWarning(a, apiv1.AttemptWarning_KIND_LIKELY_DIVERGED) {
		return nil
	}
	disprovesLog := func(c *apiv1.Checkpoint) bool {
		return checkpoint.IsSound(c) && (c.Fence.GetAttempt() == a.Number || c.Path == FindLoaded(a).GetPath())
	}
	if !pointsToSave(v, a) || slices.ContainsFunc(v.Ledger(a.JobId), disprovesLog) || !isLoadWatched(v, a, a.FirstTrainingStep) {
		return nil
	}
	return &apiv1.BadOutput{Message: "its program has printed only NaN since it resumed"}
}

// FindLoaded returns an attempt's resume point, or nil if its program has probably loaded something else.
func FindLoaded(a *apiv1.Attempt) *apiv1.ResumePoint {
	if a.LocalResume != nil || hasResumedLater(a) {
		return nil
	}
	return a.Resume
}

// pointsToSave reports whether the save from which an attempt has started is the likely cause of its NaN.
func pointsToSave(v *state.View, a *apiv1.Attempt) bool {
	writer := v.Attempt(a.JobId, a.Resume.GetAttempt())
	mayAlwaysPrintNaN := writer != nil && !slices.ContainsFunc(writer.Samples, hasLoss)
	if mayAlwaysPrintNaN || scripts.HasDroppedTrial(v, a) {
		return false
	}
	if bad := writer.GetBadOutput(); bad != nil && !bad.IsFailureLine { // The save was too close to that divergence to tell.
		return !namesEarlierTraining(v, a)
	}
	from := a.GetUnusedCheckpointStep()
	if a.Resume != nil {
		from = a.Resume.Step
	}
	if !trainings.MayRunSeveral(v, a.JobId) {
		return from > 0 && a.FirstTrainingStep > from
	}
	// The furthest older save may be that of an earlier stage. A sweep may only have come to its one bad trial again.
	return a.Resume == nil && from > 0 && a.FirstTrainingStep > 1 && !trainings.HasSweep(v, a.JobId)
}

// namesEarlierTraining reports whether an attempt's resume point is of a training that was over when a later one diverged.
func namesEarlierTraining(v *state.View, a *apiv1.Attempt) bool {
	writer := v.Attempt(a.JobId, a.Resume.GetAttempt())
	return v.Level() >= level.SoundResumes && writer != nil && trainings.PrecedesBadOutput(v, writer, a.Resume.Path)
}

// JudgeIdleRestart is for an attempt that has succeeded. It returns a failure if the job's last training has diverged, and this
// attempt has not repeated it; otherwise nil. Its program has then loaded a later save that Muster does not know.
func JudgeIdleRestart(v *state.View, a *apiv1.Attempt) *apiv1.BadOutput {
	if v.Level() < level.SoundResumes || !isLoadWatched(v, a, 0) {
		return nil
	}
	_, _, wasReleased := sinceLastRun(v, a)
	if !wasReleased && !policy.IsJudged(v.Job(a.JobId).Spec) && released.HasSkippedRejectedStage(v, a) {
		return &apiv1.BadOutput{Message: "its script has skipped a training whose saves were rejected, perhaps for a file that marks it as done"}
	}
	last := scripts.FindLastTrained(v, a)
	bad := last.GetBadOutput()
	if last == a || bad == nil || bad.IsFailureLine {
		return nil
	}
	if hasStepsToRepeat := max(a.Resume.GetStep(), a.LocalResume.GetStep()) <= bad.GoodStep; !hasStepsToRepeat {
		return nil
	}
	return &apiv1.BadOutput{Message: "its program has found nothing left to train after a divergence"}
}
