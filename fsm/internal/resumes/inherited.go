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

// JudgeInheritedDivergence returns the failure of an attempt that has gone on from another job's save, and has printed only NaN;
// otherwise nil. Some programs print NaN until they have a first loss, so ask only once the attempt has saved or ended.
func JudgeInheritedDivergence(v *state.View, a *apiv1.Attempt) *apiv1.BadOutput {
	hasShownLoss := a.FiniteLoss != nil || slices.ContainsFunc(a.Samples, hasLoss)
	if v.Level() < level.SoundResumes || hasShownLoss || !hasWarning(a, apiv1.AttemptWarning_KIND_LIKELY_DIVERGED) {
		return nil
	}
	from := a.GetUnusedCheckpointStep()
	if a.Resume != nil && a.Resume.Attempt == 0 {
		from = a.Resume.Step
	}
	if from == 0 || a.FirstTrainingStep <= from || !isLoadWatched(v, a, a.FirstTrainingStep) {
		return nil
	}
	disprovesLog := func(c *apiv1.Checkpoint) bool { return c.Step >= from && checkpoint.IsSound(c) }
	// A sweep may only have come to its one bad trial again.
	if slices.ContainsFunc(v.Ledger(a.JobId), disprovesLog) || trainings.MayRunSeveral(v, a.JobId) {
		return nil
	}
	return &apiv1.BadOutput{Message: fmt.Sprintf("its program has gone on from an earlier job's save of step %d, and prints only NaN", from)}
}
