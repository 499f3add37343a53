package diagnosis

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has the rows for a failure that the script's author expects. A held job would keep the jobs waiting that
// depend on it with afterany or afternotok, so such a job fails, as it does with --requeue. The facts of these rows are
// never set below level.IntendedFailures.

var (
	// bugRules are the error rules whose errors no outage causes.
	bugRules = []string{"BUG", "USAGE", "GPU_MEMORY"}
	// absenceRules are those that storage which is not mounted matches too.
	absenceRules = []string{"MISSING_FILE", "MISSING_PROGRAM"}
)

// hasOwnError reports whether the program's error shows a bug. An exception that no rule knows does so if it has also
// ended the training, at the same line: an outage shows elsewhere at a start.
func (q *inquiry) hasOwnError() bool {
	e := q.Error
	if q.Level < level.IntendedFailures || e.GetKind() != apiv1.ErrorKind_ERROR_KIND_SCRIPT || slices.Contains(absenceRules, e.Name) {
		return false
	}
	return slices.Contains(bugRules, e.Name) || q.failedAlikeBeforeLoading()
}

// mayFailByDesign is for a job that restarts have not helped.
func (q *inquiry) mayFailByDesign() bool {
	hasTypo := q.Error.GetName() == "BUG" || q.Error.GetName() == "USAGE"
	mayBeGate := q.IsNoTraining && q.mayBeVerdict() && !hasTypo
	return (q.IsOneOfMany || q.MayFailAfterTraining || mayBeGate) && q.mayEndInsteadOfHold()
}

// mayBeVerdict reports whether the program has no error, or one that points to nothing outside the program.
func (q *inquiry) mayBeVerdict() bool {
	switch q.Error.GetKind() {
	case apiv1.ErrorKind_ERROR_KIND_UNSPECIFIED, apiv1.ErrorKind_ERROR_KIND_SCRIPT, apiv1.ErrorKind_ERROR_KIND_SECONDARY:
		return !slices.Contains(absenceRules, q.Error.GetName())
	}
	return false
}

// mayEndInsteadOfHold is false for a job whose owner has said what follows a failure, or after how many tries to hold it.
func (q *inquiry) mayEndInsteadOfHold() bool {
	isOfProgram := q.Failure == userCode || q.Failure == outOfMemory
	hasOwnRule := q.ExitCode != 0 || findRule(q.Spec.GetRecovery().GetRules(), q.Failure) != nil
	hasOwnLimit := q.Spec.GetRecovery().GetStalledTries() > 0
	return isOfProgram && !q.hasServiceError() && q.isAutoResumed() && !hasOwnRule && !hasOwnLimit
}

// failsAsGate reports whether the script has failed twice in the same way, with nothing left to train.
func (q *inquiry) failsAsGate() bool {
	// The training has found its own program and modules, so this one is not on storage that is away.
	lacksProgram := q.Level >= level.Verdicts && q.FailsAfterTraining && q.Error.GetName() == "MISSING_PROGRAM"
	isOwnError := q.mayBeVerdict() || lacksProgram
	return (q.FailsAfterTraining || q.RepeatsFailedTrial) && q.Progress != Saved && isOwnError && q.mayEndInsteadOfHold()
}

func (q *inquiry) stopAtGate() {
	q.Action, q.ActionMessage = fail, "it is not restarted, because it has failed twice in the same way after its training had finished"
	if !q.FailsAfterTraining {
		q.ActionMessage = "it is not restarted, because a trial of its sweep has failed twice in the same way"
	}
}

// IsFailureByDesign reports whether the diagnosis of a case may have failed the job in place of a hold.
func IsFailureByDesign(c Case, d *apiv1.Diagnosis) bool {
	return d.Action == fail && (c.IsOneOfMany || c.IsNoTraining || c.FailsAfterTraining || c.MayFailAfterTraining || c.RepeatsFailedTrial)
}

// HasSavedFurther reports whether an attempt that has ended has saved a checkpoint that is further in training.
func HasSavedFurther(v *state.View, a *apiv1.Attempt) bool {
	return progressOfAttempt(v, v.Job(a.JobId), a) == Saved
}

// HasTrainedFurther keeps a program that starts over each time from being requeued for ever.
func HasTrainedFurther(v *state.View, a *apiv1.Attempt) bool {
	before := records.LastStartedBefore(v, a)
	isLoggedFurther := a.TrainingEnd.GetLoggedStep() > before.GetTrainingEnd().GetLoggedStep()
	mayHaveSavedUnseen := a.TrainingEnd.GetLoggedStep() == 0 && HasProgressed(v, EndedNow(v, a))
	return before == nil || isLoggedFurther || mayHaveSavedUnseen || HasSavedFurther(v, EndedNow(v, a))
}

// EndedNow returns a copy of a running attempt for the questions that are asked of one that has ended.
func EndedNow(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	ended := state.CopyAttempt(a)
	ended.EndTime = v.Now()
	return ended
}
