package released

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file says how an attempt's last training has ended.

// hasSurelyTrained does not go by the steps in a restarted script's output, which may be an older log's. A node withholds
// the losses of such a log.
func hasSurelyTrained(a *apiv1.Attempt) bool {
	hasOwnLog := a.TrainingEnd != nil && (a.Number == 1 || a.TrainingEnd.StepId != state.BatchStep)
	return hasOwnLog || a.FiniteLoss != nil || a.HasSaved || a.LocalCheckpoint.GetAttempt() == a.Number
}

// findLastTraining returns the srun of an attempt's last training; nil if the script itself ran that, or none is known.
func findLastTraining(a *apiv1.Attempt, steps []*step) *step {
	if a.TrainingEnd.GetStepId() == state.BatchStep {
		return nil
	}
	for _, s := range slices.Backward(steps) {
		if s.hasTrained {
			return s
		}
	}
	return nil
}

// listSavesSince returns what an attempt has saved from some time on, in nanoseconds.
func listSavesSince(v *state.View, a *apiv1.Attempt, since int64) []*apiv1.Checkpoint {
	since -= since % 1e9 // Some file systems keep only seconds.
	return slices.DeleteFunc(scripts.SavesOf(v, a), func(c *apiv1.Checkpoint) bool { return c.Excluded || scripts.SavedAt(c) < since })
}

// findNewestSave returns an attempt's last save that is still in place; nil if it has none.
func findNewestSave(v *state.View, a *apiv1.Attempt) (newest *apiv1.Checkpoint) {
	for _, c := range listSavesSince(v, a, records.Nanos(a.StartTime)) {
		if !c.Pruned && (newest == nil || scripts.SavedAt(c) >= scripts.SavedAt(newest)) {
			newest = c
		}
	}
	return newest
}

// leastFinalNaNLines is more than the one or two losses that an overflow costs a sound training.
const leastFinalNaNLines = 3

// FindFinalNaN returns the divergence of a training whose log ends in NaN, although in too few lines to have stopped it;
// otherwise nil. A trial of a sweep may end so.
func FindFinalNaN(v *state.View, a *apiv1.Attempt) *apiv1.BadOutput {
	ownLimit := v.Job(a.JobId).Spec.Recovery.GetPolicy().GetLimits().GetNanLines()
	if a.TrainingEnd.GetNanLines() < max(leastFinalNaNLines, ownLimit) {
		return nil
	}
	// A mean over many steps stays NaN after a single overflow.
	newest := findNewestSave(v, a)
	if newest.GetWeights() == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE && scripts.SavedAt(newest) > records.Nanos(a.FiniteLoss.GetTime()) {
		return nil
	}
	last := findLastTraining(a, stepsOf(v, a))
	if last != nil && last.Divergence != nil || isLastTrialOfSweep(v, a, last) {
		return nil
	}
	return &apiv1.BadOutput{
		GoodStep: a.FiniteLoss.GetStep(), GoodTime: a.FiniteLoss.GetTime(), Message: "its training has ended with a loss that is not a number",
	}
}

// FindTornLastSave returns an attempt's last save if that is torn, while an earlier one beside it is complete; otherwise
// nil. A save that is torn after a restart too is probably as the program means it, for example without its optimizer.
func FindTornLastSave(v *state.View, a, before *apiv1.Attempt) *apiv1.Checkpoint {
	last := findNewestSave(v, a)
	if last.GetVerdict() != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL || last.FoundDirectory != "" || hasOnlySeemedToSucceed(v, before) {
		return nil
	}
	var hasEarlier bool
	for _, c := range v.Ledger(a.JobId) {
		if c.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE || c.Pruned || path.Dir(c.Path) != path.Dir(last.Path) {
			continue
		}
		if c.Step >= last.Step {
			return nil
		}
		hasEarlier = true
	}
	if !hasEarlier {
		return nil
	}
	return last
}

// hasOnlySeemedToSucceed reports whether an attempt, which may be nil, was failed without an error, although its script exited with 0.
func hasOnlySeemedToSucceed(v *state.View, a *apiv1.Attempt) bool {
	if a.GetFailure() != apiv1.FailureClass_FAILURE_CLASS_USER_CODE || a.FirstError != nil || a.BadOutput != nil {
		return false
	}
	return v.Step(a.JobId, a.Number, state.BatchStep).GetState() == apiv1.StepState_STEP_STATE_COMPLETED && Failed(v, a) == nil
}

// unannouncedFailures end an attempt without a notice to its program.
var unannouncedFailures = []apiv1.FailureClass{
	apiv1.FailureClass_FAILURE_CLASS_USER_CODE, apiv1.FailureClass_FAILURE_CLASS_HANG, apiv1.FailureClass_FAILURE_CLASS_HARDWARE,
}

// HasFinished reports whether the last training up to an attempt has come to its regular end. What fails afterwards is
// a later part of the script.
func HasFinished(v *state.View, a *apiv1.Attempt) bool {
	trained := scripts.FindLast(v, a, hasSurelyTrained)
	if trained == nil || trained.BadOutput != nil {
		return false
	}
	last, failed := findLastTraining(trained, stepsOf(v, trained)), Failed(v, trained)
	switch {
	case scripts.IsWhole(trained.TrainingEnd):
		return failed == nil || last != nil && failed.Id == last.Id
	case failed != nil || trained != a && Failed(v, a) != nil:
		return false
	case last != nil: // Unless the attempt has failed, the training may have exited with 0 at a notice.
		return last.hasCompleted() && last.FirstError == nil && slices.Contains(unannouncedFailures, trained.Failure)
	}
	if trained.FirstError != nil { // An outage may begin just after a save, but hardly shows as the same assertion twice.
		return strings.HasPrefix(trained.FirstError.Text, "AssertionError") && hasNothingLeft(v, trained, a)
	}
	return scripts.SeemsWhole(trained.TrainingEnd) || hasNothingLeft(v, trained, a)
}

// hasNothingLeft is for a training without a total, after which its script has failed. It reports whether the last logged
// step is saved. If no save is known, only a later attempt that repeats no step shows that.
func hasNothingLeft(v *state.View, trained, latest *apiv1.Attempt) bool {
	end := trained.TrainingEnd
	if trained.Failure != apiv1.FailureClass_FAILURE_CLASS_USER_CODE || end.GetLoggedStep() == 0 || end.TotalSteps > 0 {
		return false
	}
	last := findNewestSave(v, trained)
	if last == nil {
		return latest.Number > trained.Number && len(v.Job(trained.JobId).Spec.Checkpoint.GetDirectories()) == 0
	}
	return last.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && last.Step >= end.LoggedStep
}

// FindSilentEnd is for an attempt that has failed. It returns the earlier one in which the script last trained without srun, if
// that has failed without an error, and with no step known to be unsaved; otherwise nil. Such a training may have finished.
func FindSilentEnd(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	trained := scripts.FindLast(v, a, hasSurelyTrained)
	if trained == nil || trained == a || trained.Failure != apiv1.FailureClass_FAILURE_CLASS_USER_CODE {
		return nil
	}
	hasCrashed := trained.BadOutput != nil || trained.FirstError != nil || a.FirstError.GetEndsOutput()
	saved := cmp.Or(findNewestSave(v, trained).GetStep(), trained.Resume.GetStep())
	hasStepsToRepeat := 0 < saved && saved < max(trained.TrainingEnd.GetLoggedStep(), trained.FiniteLoss.GetStep())
	if hasCrashed || hasStepsToRepeat || Failed(v, trained) != nil || Failed(v, a) != nil {
		return nil
	}
	return trained
}
