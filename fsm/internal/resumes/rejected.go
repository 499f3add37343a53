package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file finds a program that has loaded a save which Muster rejected, but could not set aside.

// JudgeLoadedSave returns the failure of an attempt whose first two steps follow directly on such a save; otherwise nil.
// isRejected tells a save that is bad from one that is only skipped for a try.
func JudgeLoadedSave(v *state.View, a *apiv1.Attempt, steps []uint64, isRejected func(*apiv1.Checkpoint) bool) *apiv1.BadOutput {
	if len(steps) < 2 || steps[1] <= steps[0] || !hasResumedLater(a) || !isLoadWatched(v, a, steps[0]) {
		return nil
	}
	if v.Level() >= level.SoundResumes && scripts.HasDroppedTrial(v, a) { // The first steps were those of that trial.
		return nil
	}
	// A log that counts something else than the saves' names is far from all of them.
	interval := steps[1] - steps[0]
	if v.Level() >= level.SoundResumes && checkpoint.IsFound(v.Ledger(a.JobId)) {
		// Such a program has no way to an older save. So one that is only in doubt gets its chance, and the losses decide.
		bad := listBadFound(v, a.JobId)
		isRejected = func(c *apiv1.Checkpoint) bool { return slices.Contains(bad, c) && (hasNaN(c) || isPartial(c)) }
	}
	for _, c := range slices.Backward(v.Ledger(a.JobId)) {
		isRivals := checkpoint.HasRival(c) && c.Excluded
		isInSight := c.AsidePath == "" && !c.Pruned && c.Fence.GetAttempt() < a.Number && !isRivals
		isFollowed := a.Resume.GetStep() < c.Step && c.Step < steps[0] && steps[0] <= c.Step+interval
		if isInSight && isFollowed && isRejected(c) {
			return &apiv1.BadOutput{Message: fmt.Sprintf("its program has loaded the checkpoint of step %d, which was rejected", c.Step)}
		}
	}
	return nil
}

// JudgeLastingDivergence returns the failure of an attempt that has resumed within an earlier divergence, and shows no
// sound loss either; otherwise nil. Its save may be one that Muster does not recognise. A node only warns of such a log,
// because some programs print NaN until they have a first loss.
func JudgeLastingDivergence(v *state.View, a *apiv1.Attempt) *apiv1.BadOutput {
	showsOnlyNaN := a.FiniteLoss == nil && hasWarning(a, apiv1.AttemptWarning_KIND_LIKELY_DIVERGED)
	if !showsOnlyNaN || !isLoadWatched(v, a, a.FirstTrainingStep) {
		return nil
	}
	if scripts.HasDroppedTrial(v, a) { // That trial is dealt with, and the warning is not about the next one.
		return nil
	}
	hasBegunWithNaN := a.Progress != nil && !slices.ContainsFunc(a.Samples, hasLoss)
	if v.Level() >= level.SoundResumes && hasBegunWithNaN && trainings.RetriesDroppedTrial(v, a) { // A later trial may have diverged since.
		return &apiv1.BadOutput{Message: "its program has printed only NaN since it was killed for diverging"}
	}
	hasNoResumePoint := (a.Resume == nil || namesEarlierTraining(v, a)) && a.LocalResume == nil
	if hasChosenItself := hasResumedLater(a) || hasNoResumePoint; !hasChosenItself {
		return nil
	}
	good := findGoodStepOfDivergence(v, a)
	if good == 0 || a.FirstTrainingStep <= good+1 { // The step after the good one follows on a sound save.
		if v.Level() >= level.SoundResumes && HasBegunWithNaNSinceDivergence(v, a) {
			return &apiv1.BadOutput{Message: "its program has printed only NaN since it was restarted for a divergence"}
		}
		return nil
	}
	return &apiv1.BadOutput{Message: fmt.Sprintf("its program has resumed at step %d and still diverges; "+
		"the last good step was %d", a.FirstTrainingStep, good)}
}

// HasBegunWithNaNSinceDivergence needs no steps. The attempt that diverged must have begun with a finite loss, which shows that
// this program does not print NaN at every start.
func HasBegunWithNaNSinceDivergence(v *state.View, a *apiv1.Attempt) bool {
	if a.Progress == nil { // A warning may come before the report of the finite losses that preceded its line.
		return false
	}
	for a != nil && !slices.ContainsFunc(a.Samples, hasLoss) {
		a = scripts.FindPrevious(v, a)
		if bad := a.GetBadOutput(); bad != nil && !bad.IsFailureLine && len(a.Samples) > 0 && hasLoss(a.Samples[0]) {
			return true
		}
	}
	return false
}

func hasLoss(s *apiv1.ProgressSample) bool { return s.LossMicros != nil }

// findGoodStepOfDivergence returns 0 unless an earlier attempt has diverged, and none has had a sound loss since.
func findGoodStepOfDivergence(v *state.View, a *apiv1.Attempt) uint64 {
	for a = v.Attempt(a.JobId, a.Number-1); a != nil; a = v.Attempt(a.JobId, a.Number-1) {
		if bad := a.BadOutput; bad.GetGoodStep() > 0 && !bad.IsFailureLine {
			return bad.GoodStep
		}
		if a.FiniteLoss != nil {
			break
		}
	}
	return 0
}

// isLoadWatched reports whether the job's policy cares what the program has loaded, and no person has accepted this start.
func isLoadWatched(v *state.View, a *apiv1.Attempt, firstStep uint64) bool {
	isWatched := v.Level() >= level.RejectedSaves && policy.Watches(v.Job(a.JobId).Spec, policy.LoadedBadSave)
	return isWatched && !wasReleasedAt(v, a, firstStep)
}

// HasLoadedBadSave reports whether an attempt has failed from a later save than the chosen one, without a sound step.
func HasLoadedBadSave(v *state.View, a *apiv1.Attempt) bool {
	if v.Level() >= level.SoundResumes && DescribeBadSave(v, a.JobId) != "" {
		return false // The next start holds the job, with the command that sets the found save aside.
	}
	hasFailedAtOnce := a.BadOutput != nil && a.BadOutput.GoodStep == 0 && a.BadOutput.GoodTime == nil
	return v.Level() >= level.RejectedSaves && hasFailedAtOnce && hasResumedLater(a)
}

func hasResumedLater(a *apiv1.Attempt) bool {
	return hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_LATER)
}

func hasWarning(a *apiv1.Attempt, kind apiv1.AttemptWarning_Kind) bool {
	return slices.ContainsFunc(a.Warnings, func(w *apiv1.AttemptWarning) bool { return w.Kind == kind })
}

// wasReleasedAt reports whether a person has let the job go on after it was held for beginning at this very step.
func wasReleasedAt(v *state.View, a *apiv1.Attempt, first uint64) bool {
	lastRun, _, _ := sinceLastRun(v, a)
	return lastRun != nil && HasLoadedBadSave(v, lastRun) && lastRun.FirstTrainingStep == first
}
