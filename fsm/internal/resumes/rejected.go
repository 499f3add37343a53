package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file finds a program that has loaded a save which Muster rejected, but could not set aside.

// JudgeLoadedSave returns the failure of an attempt whose first two steps follow directly on such a save; otherwise nil.
// isRejected tells a save that is bad from one that is only skipped for a try.
func JudgeLoadedSave(v *state.View, a *apiv1.Attempt, steps []uint64, isRejected func(*apiv1.Checkpoint) bool) *apiv1.BadOutput {
	isWatched := v.Level() >= level.RejectedSaves && policy.Watches(v.Job(a.JobId).Spec, policy.LoadedBadSave)
	if !isWatched || len(steps) < 2 || steps[1] <= steps[0] || !hasResumedLater(a) || wasReleasedAt(v, a, steps[0]) {
		return nil
	}
	// A log that counts something else than the saves' names is far from all of them.
	interval := steps[1] - steps[0]
	for _, c := range slices.Backward(v.Ledger(a.JobId)) {
		isInSight := c.AsidePath == "" && !c.Pruned && c.Fence.GetAttempt() < a.Number
		isFollowed := a.Resume.GetStep() < c.Step && c.Step < steps[0] && steps[0] <= c.Step+interval
		if isInSight && isFollowed && isRejected(c) {
			return &apiv1.BadOutput{Message: fmt.Sprintf("its program has loaded the checkpoint of step %d, which was rejected", c.Step)}
		}
	}
	return nil
}

// HasLoadedBadSave reports whether an attempt has failed from a later save than the chosen one, without a sound step.
func HasLoadedBadSave(v *state.View, a *apiv1.Attempt) bool {
	hasFailedAtOnce := a.BadOutput != nil && a.BadOutput.GoodStep == 0 && a.BadOutput.GoodTime == nil
	return v.Level() >= level.RejectedSaves && hasFailedAtOnce && hasResumedLater(a)
}

func hasResumedLater(a *apiv1.Attempt) bool {
	return slices.ContainsFunc(a.Warnings, func(w *apiv1.AttemptWarning) bool { return w.Kind == apiv1.AttemptWarning_KIND_RESUMED_LATER })
}

// wasReleasedAt reports whether a person has let the job go on after it was held for beginning at this very step.
func wasReleasedAt(v *state.View, a *apiv1.Attempt, first uint64) bool {
	lastRun, _, _ := sinceLastRun(v, a)
	return lastRun != nil && HasLoadedBadSave(v, lastRun) && lastRun.FirstTrainingStep == first
}
