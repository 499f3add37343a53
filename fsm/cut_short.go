package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file keeps a job from completing whose script has exited with 0 although its last training was interrupted, has
// crashed, or has left a bad result. A node reports the script's last lines and saves ahead of its end.

// successCheck returns the attempt, and its ending if that is no success after all.
type successCheck func(txn.Tx, *apiv1.Attempt, ending) (*apiv1.Attempt, ending)

// checkSuccess is for an attempt whose first step has ended. It returns the attempt too.
func checkSuccess(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	isSuccess := func() bool { return end.class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED }
	job := tx.State.Job(a.JobId)
	if tx.View().Level() < level.FinishedRuns || !isSuccess() || !policy.Applies(job.Spec) {
		return a, end
	}
	checks := []successCheck{failForFinalNaN, continueInterrupted, failForHiddenCrash, failForTornSave, failForCloseCall}
	if groupSizeOf(job) > 0 { // One group that completes is enough, whatever the others have printed or left.
		checks = []successCheck{continueInterrupted}
	}
	for _, check := range checks {
		if isSuccess() {
			a, end = check(tx, a, end)
		}
	}
	return a, end
}

func continueInterrupted(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	v, spec := tx.View(), tx.State.Job(a.JobId).Spec
	cue := trainings.FindObeyedCue(v, a)
	if cue == trainings.NoCue || trainings.HasHandedOver(v, a) {
		return a, end
	}
	next := end
	switch cue {
	case trainings.ByNotice:
		next.class, next.sentence = classPreemption, trainings.DescribeExit(a)+" after a notice: "+a.Notice.Sentence
	case trainings.ByLimitSignal:
		next.class, next.sentence = classTimeLimit, trainings.DescribeExit(a)+" after the signal of its time limit"
		// A rule that restarts the job, or the job's own, has given it a notice, so this can only be the site's rule to fail.
		hasRule := slices.ContainsFunc(v.Settings().GetRecovery(), func(r *apiv1.RecoveryRule) bool { return r.Failure == classTimeLimit })
		if spec.Requeue && !hasRule && hasTrainedFurther(v, a) {
			next.class = classRequeued
		}
	case trainings.ByUserSignal:
		next.class, next.sentence = classUserCode, trainings.DescribeExit(a)+" after a signal"
		if spec.Requeue && hasTrainedFurther(v, a) {
			next.class, next.isRestart = classRequeued, true
		}
	}
	a, mayAct := permit.Action(tx, a, policy.InterruptedRun, next.sentence)
	if !mayAct {
		return a, end
	}
	return a, next
}

// hasTrainedFurther keeps a program that starts over each time from being requeued for ever.
func hasTrainedFurther(v *View, a *apiv1.Attempt) bool {
	before := lastStartedBefore(v, a)
	isLoggedFurther := a.TrainingEnd.GetLoggedStep() > before.GetTrainingEnd().GetLoggedStep()
	mayHaveSavedUnseen := a.TrainingEnd.GetLoggedStep() == 0 && diagnosis.HasProgressed(v, endedNow(v, a))
	return before == nil || isLoggedFurther || mayHaveSavedUnseen || diagnosis.HasSavedFurther(v, endedNow(v, a))
}

// endedNow returns a copy of a running attempt for the questions that are asked of one that has ended.
func endedNow(v *View, a *apiv1.Attempt) *apiv1.Attempt {
	ended := state.CopyAttempt(a)
	ended.EndTime = v.Now()
	return ended
}

func failForHiddenCrash(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	v := tx.View()
	if trainings.FindHiddenCrash(v, a) == nil || trainings.HasHandedOver(v, a) || hasOnlyHopelessTrials(v, a) {
		return a, end
	}
	return failIfPermitted(tx, a, end, policy.FailedStep, trainings.DescribeExit(a)+", but its output ends in an uncaught error")
}

// hasOnlyHopelessTrials reports whether the trainings that have crashed in a running attempt are trials of a sweep that
// always fail. The script's exit code then decides, as in Slurm.
func hasOnlyHopelessTrials(v *View, a *apiv1.Attempt) bool {
	return v.Level() >= level.IntendedFailures && !diagnosis.HasSavedFurther(v, endedNow(v, a)) &&
		trainings.HasOnlyHopelessTrials(v, a, lastStartedBefore(v, a))
}

func failForFinalNaN(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	bad := trainings.FindFinalNaN(tx.View(), a)
	if bad == nil {
		return a, end
	}
	if a, end = failIfPermitted(tx, a, end, policy.NaNLoss, bad.Message); end.class == classUserCode {
		a = state.CopyAttempt(a)
		a.BadOutput, a.Revision = bad, tx.Revision
		tx.State.PutAttempt(a)
	}
	return a, end
}

// failForCloseCall rejects a save that was spared after a NaN, if the restart has had nothing left to train. A save from
// before the NaN would have made it repeat those steps.
func failForCloseCall(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	const evidence = "its program has found nothing left to train after a divergence, so its last save has diverged"
	job := tx.State.Job(a.JobId)
	for _, c := range ledger.ListCloseCalls(tx.View(), job) {
		if !trainings.HasStoodStillAt(tx.View(), a, c) {
			continue
		}
		if a, end = failIfPermitted(tx, a, end, policy.NaNLoss, evidence); end.class == classUserCode {
			ledger.Reject(tx, job, checkpoint.Point(c), "the training had diverged when it ended with this save")
		}
	}
	return a, end
}

func failForTornSave(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	torn := trainings.FindTornLastSave(tx.View(), a, lastStartedBefore(tx.View(), a))
	if torn == nil || trainings.HasHandedOver(tx.View(), a) {
		return a, end
	}
	// A restart helps only if it sets that save aside.
	if !policy.Acts(tx.State.Job(a.JobId).Spec, policy.BadSave) {
		return a, end
	}
	return failIfPermitted(tx, a, end, policy.FailedStep, fmt.Sprintf("the script exited with 0, but its last save, of step %d, is torn", torn.Step))
}

func failIfPermitted(tx txn.Tx, a *apiv1.Attempt, end ending, kind apiv1.FindingKind, evidence string) (*apiv1.Attempt, ending) {
	a, mayFail := permit.Action(tx, a, kind, evidence)
	if mayFail {
		end.class, end.exit, end.sentence = classUserCode, exit{code: 1}, evidence
	}
	return a, end
}

// takeTrainingEnd is for an attempt, which may be nil. A step's nodes each tell of their own lines, and only one has the total.
func (m *Machine) takeTrainingEnd(a *apiv1.Attempt, end *apiv1.TrainingEnd) {
	known := a.GetTrainingEnd()
	isOfSameStep := m.s.Level() >= level.FinishedRuns && known != nil && known.StepId == end.StepId && end.LoggedStep+known.LoggedStep > 0
	saysLess := isOfSameStep && end.TotalSteps == 0 && end.LoggedStep <= known.LoggedStep
	if a != nil && !saysLess {
		m.changeAttempt(a, func(a *apiv1.Attempt) { a.TrainingEnd = end })
	}
}

// noteNoticeSight takes in what a node says of the notice file at the end of a step, and returns the attempt.
func (m *Machine) noteNoticeSight(a *apiv1.Attempt, sight apiv1.NoticeSight) *apiv1.Attempt {
	if sight == apiv1.NoticeSight_NOTICE_SIGHT_UNSPECIFIED { // The step began before the upgrade.
		sight = apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN
	}
	if m.s.Level() < level.FinishedRuns || a.Notice == nil || sight <= a.NoticeSight || !policy.Applies(m.s.Job(a.JobId).Spec) {
		return a
	}
	return m.changeAttempt(a, func(a *apiv1.Attempt) { a.NoticeSight = sight })
}

// describeIntent fills in what shows that a failure of the program may be meant, or concerns only one of many trials.
func describeIntent(v *View, a *apiv1.Attempt, c *diagnosis.Case) {
	job, before := v.Job(a.JobId), lastStartedBefore(v, a)
	if v.Level() < level.IntendedFailures || !policy.Applies(job.Spec) {
		return
	}
	mayHaveSaves := len(v.Ledger(job.Id)) > 0 || len(job.Spec.Checkpoint.GetDirectories()) > 0
	c.IsNoTraining = !mayHaveSaves && trainings.FindLastTrained(v, a) == nil
	c.IsOneOfMany = job.Status.ArrayJobId != 0 || trainings.IsScript(job.Spec) && trainings.MayHaveFailedInTrial(v, a)
	if c.IsOneOfMany && trainings.HasDroppedTrial(v, a) { // That save concerns only the trial, and holds no job.
		c.HasLoadedBadSave = false
	}
	if before.GetFailure() != classUserCode || before.FirstError.GetFingerprint() != c.Error.GetFingerprint() {
		return
	}
	const firstCodeOfSignal = 129 // A shell exits so if its command was killed.
	result := resultOfScript(v, a)
	wasStopped := v.LastStep(a.JobId, a.Number).GetEndOrderTime() != nil // srun --wait ends a server so.
	wasKilled := result.signal != 0 || result.code >= firstCodeOfSignal && !wasStopped
	if result != resultOfScript(v, before) || wasKilled {
		return
	}
	hasFailedTrial := trainings.Failed(v, a) != nil || trainings.FindHiddenCrash(v, a) != nil || trainings.HasDroppedTrial(v, a)
	c.RepeatsFailedTrial = hasFailedTrial && a.BadOutput == nil && trainings.HasOnlyHopelessTrials(v, a, before)
	c.FailsAfterTraining = trainings.HasFinished(v, before) && trainings.HasFinished(v, a)
	if silent := trainings.FindSilentEnd(v, a); silent != nil && result == resultOfScript(v, silent) {
		c.MayFailAfterTraining, c.Older = true, nil // It failed so before it had loaded its newest save.
	}
}

func resultOfScript(v *View, a *apiv1.Attempt) (e exit) {
	for _, x := range v.Step(a.JobId, a.Number, BatchStep).GetExits() {
		e = exit{x.Code, x.Signal}
	}
	return e
}
