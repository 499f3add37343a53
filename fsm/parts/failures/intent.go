package failures

import (
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// describeIntent fills in what shows that a failure of the program may be meant, or concerns only one of many trials.
func describeIntent(v *state.View, a *apiv1.Attempt, c *diagnosis.Case) {
	job, before := v.Job(a.JobId), records.LastStartedBefore(v, a)
	if v.Level() < level.IntendedFailures || !policy.Applies(job.Spec) {
		return
	}
	mayHaveSaves := len(v.Ledger(job.Id)) > 0 || len(job.Spec.Checkpoint.GetDirectories()) > 0
	c.IsNoTraining = !mayHaveSaves && scripts.FindLastTrained(v, a) == nil
	isJudged := policy.IsJudged(job.Spec)
	if isJudged {
		c.IsOneOfMany = job.Status.ArrayJobId != 0 || trainings.HasSweep(v, job.Id)
	} else {
		c.IsOneOfMany = job.Status.ArrayJobId != 0 || scripts.IsScript(job.Spec) && released.MayHaveFailedInTrial(v, a)
	}
	if a.Verdict.GetHasSeveral() && !trainings.HasSweep(v, job.Id) {
		c.HoldHint = trainings.SweepHint
	}
	if c.IsOneOfMany && scripts.HasDroppedTrial(v, a) { // That save concerns only the trial, and holds no job.
		c.HasLoadedBadSave = false
	}
	// Muster has killed such a trial itself, so the script's exit says nothing more.
	c.RepeatsFailedTrial = a.Verdict.GetHasGivenUp() && a.BadOutput == nil && scripts.HasDroppedTrial(v, a)
	if before.GetFailure() != records.ClassUserCode || before.FirstError.GetFingerprint() != c.Error.GetFingerprint() {
		return
	}
	const firstCodeOfSignal = 129 // A shell exits so if its command was killed.
	result := resultOfScript(v, a)
	wasStopped := records.LastWorkStep(v, a.JobId, a.Number).GetEndOrderTime() != nil // srun --wait ends a server so.
	wasKilled := result.Signal != 0 || result.Code >= firstCodeOfSignal && !wasStopped
	if result != resultOfScript(v, before) || wasKilled {
		return
	}
	if isJudged {
		c.RepeatsFailedTrial = a.Verdict.GetHasGivenUp() && a.BadOutput == nil
		c.FailsAfterTraining = before.Verdict.GetHasFinished() && a.Verdict.GetHasFinished()
		if a.Verdict.GetMayHaveFinished() {
			c.MayFailAfterTraining, c.Older = true, nil
		}
		return
	}
	hasFailedTrial := released.Failed(v, a) != nil || released.FindHiddenCrash(v, a) != nil || scripts.HasDroppedTrial(v, a)
	c.RepeatsFailedTrial = hasFailedTrial && a.BadOutput == nil && released.HasOnlyHopelessTrials(v, a, before)
	c.FailsAfterTraining = released.HasFinished(v, before) && released.HasFinished(v, a)
	if silent := released.FindSilentEnd(v, a); silent != nil && result == resultOfScript(v, silent) {
		c.MayFailAfterTraining, c.Older = true, nil // It failed so before it had loaded its newest save.
	}
}

func resultOfScript(v *state.View, a *apiv1.Attempt) (e outcome.Exit) {
	for _, x := range v.Step(a.JobId, a.Number, state.BatchStep).GetExits() {
		e = outcome.Exit{Code: x.Code, Signal: x.Signal}
	}
	return e
}
