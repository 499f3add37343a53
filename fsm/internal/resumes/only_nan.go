package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file finds a save that has diverged unnoticed: it could not be sampled, and an earlier job or too few lines had its NaN.

// JudgeOnlyNaN returns the failure of an attempt that has gone on from a save, and has printed only NaN; otherwise nil. Some
// programs print NaN until they have a first loss, so ask only once the attempt has saved or ended.
func JudgeOnlyNaN(v *state.View, a *apiv1.Attempt) *apiv1.BadOutput {
	hasShownLoss := a.FiniteLoss != nil || slices.ContainsFunc(a.Samples, hasLoss)
	if v.Level() < level.SoundResumes || hasShownLoss || !hasWarning(a, apiv1.AttemptWarning_KIND_LIKELY_DIVERGED) {
		return nil
	}
	from := a.GetUnusedCheckpointStep()
	if a.Resume != nil {
		from = a.Resume.Step
	}
	if from == 0 || a.FirstTrainingStep <= from || !isLoadWatched(v, a, a.FirstTrainingStep) || mayNeverPrintLoss(v, a) {
		return nil
	}
	disprovesLog := func(c *apiv1.Checkpoint) bool {
		return checkpoint.IsSound(c) && (c.Fence.GetAttempt() == a.Number || c.Path == FindLoaded(a).GetPath())
	}
	// A sweep may only have come to its one bad trial again.
	if slices.ContainsFunc(v.Ledger(a.JobId), disprovesLog) || trainings.MayRunSeveral(v, a.JobId) {
		return nil
	}
	return &apiv1.BadOutput{Message: fmt.Sprintf("its program has resumed at step %d, and prints only NaN", a.FirstTrainingStep)}
}

// FindLoaded returns an attempt's resume point, or nil if its program has probably loaded something else.
func FindLoaded(a *apiv1.Attempt) *apiv1.ResumePoint {
	if a.LocalResume != nil || hasResumedLater(a) {
		return nil
	}
	return a.Resume
}

// mayNeverPrintLoss reports whether the attempt that wrote the resume point has shown no finite loss either.
func mayNeverPrintLoss(v *state.View, a *apiv1.Attempt) bool {
	writer := v.Attempt(a.JobId, a.Resume.GetAttempt())
	return writer != nil && !slices.ContainsFunc(writer.Samples, hasLoss)
}
