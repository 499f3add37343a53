package released

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file finds a crash whose exit code a pipe or a later command has hidden. Only the uncaught error in the output
// shows it, and a command that may fail, before or after the training, prints the same.

// FindHiddenCrash is for an attempt whose script has exited with 0. It returns the step, which may be the script, whose
// output ends in an uncaught error of the last training; nil if there is none.
func FindHiddenCrash(v *state.View, a *apiv1.Attempt) *apiv1.Step {
	s := findUncaughtError(v, a)
	if s == nil {
		return nil
	}
	// A stage that crashes before its first step leaves the log of the finished one.
	mayBeLaterStage := s.Id == state.BatchStep && s.FirstError.EndsOutput && readScript(v, a.JobId).endsWithLaterStage()
	if !mayBeLaterStage && !isErrorOfTraining(v, a, s.FirstError) {
		return nil
	}
	return s
}

func findUncaughtError(v *state.View, a *apiv1.Attempt) *apiv1.Step {
	steps := stepsOf(v, a)
	last := findLastTraining(a, steps)
	if last != nil && (last.FirstError == nil || !last.hasCompleted()) {
		return nil
	}
	if last != nil {
		return last.Step
	}
	script := v.Step(a.JobId, a.Number, state.BatchStep)
	for _, s := range slices.Backward(steps) {
		isCopiedByScript := isSameError(s.FirstError, script.GetFirstError())
		isLastWithError := s.FirstError != nil && s == steps[len(steps)-1]
		mayBeTraining := s.hasTrained || !scripts.HasTrained(a)
		hasLoggedLast := a.TrainingEnd != nil && a.TrainingEnd.StepId == s.Id
		switch {
		case isLastWithError && scripts.HasFailed(s.Step) && (hasLoggedLast || scripts.FindLastTrained(v, a) == nil): // It has crashed at its start.
			return s.Step
		case s.hasCompleted() && mayBeTraining && (isCopiedByScript || isLastWithError && !s.hasTrained):
			return s.Step
		case isCopiedByScript: // It is that of a side step, or of one whose exit code is known.
			return nil
		}
	}
	if script.GetFirstError() == nil {
		return nil
	}
	return script
}

func isSameError(a, b *apiv1.ProgramError) bool {
	return a != nil && b != nil && a.Fingerprint == b.Fingerprint
}

func isErrorOfTraining(v *state.View, a *apiv1.Attempt, e *apiv1.ProgramError) bool {
	trained := scripts.FindLastTrained(v, a)
	if trained == nil && len(v.Ledger(a.JobId)) == 0 {
		// A job that names a directory for its saves has not finished without one, unless its layout is unknown.
		declaresSaves := len(v.Job(a.JobId).Spec.Checkpoint.GetDirectories()) > 0
		isAtStart := v.Now().GetSeconds()-a.StartTime.GetSeconds() < int64(v.Settings().ProgressAfterS)
		return e.EndsOutput || declaresSaves && isAtStart
	}
	end := trained.GetTrainingEnd()
	mayFollowTraining := e.Kind == apiv1.ErrorKind_ERROR_KIND_SCRIPT || e.Kind == apiv1.ErrorKind_ERROR_KIND_SERVICE
	switch {
	case scripts.IsWhole(end):
		return false
	case scripts.IsShort(end):
		return true
	case trained == a: // The restart shows whether anything was left to train.
		return !scripts.SeemsWhole(end) || !isSameError(e, v.Attempt(a.JobId, a.Number-1).GetFirstError())
	case mayFollowTraining && isSameError(e, trained.GetFirstError()):
		return false
	}
	// This attempt has not trained: it has failed to start, or has found nothing left to do.
	resumed := cmp.Or(a.LocalResume, a.Resume).GetStep()
	hasStepsToRepeat := resumed > 0 && end.GetLoggedStep() > resumed
	return hasStepsToRepeat || e.Kind != apiv1.ErrorKind_ERROR_KIND_SCRIPT
}
