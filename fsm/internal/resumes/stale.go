package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// describeStaleStage returns the cause and the remedy if the last run, which may be nil, has trained a stage from an unfinished
// model, and the program may still find a save of that stage.
func describeStaleStage(v *state.View, lastRun *apiv1.Attempt) string {
	if lastRun == nil || !policy.Acts(v.Job(lastRun.JobId).Spec, policy.BadSave) {
		return ""
	}
	if policy.IsJudged(v.Job(lastRun.JobId).Spec) {
		return lastRun.Verdict.GetHoldMessage()
	}
	const cause = "held: its script went on to a later stage although a training had not finished"
	job := lastRun.JobId
	for _, series := range released.ListStaleStages(v, lastRun) {
		switch {
		case series[0].FoundDirectory != "":
			return fmt.Sprintf("%s, and Muster moves no files without --checkpoint-dir; run: muster restart %d --now %s "+
				"(to set that stage's saves aside)", cause, job, checkpoint.DeclaringOptions(v.Ledger(job)))
		case !isOutOfSight(series, lastRun):
			return fmt.Sprintf("%s; remove that stage's saves and their copies (muster checkpoint list %d shows them as skipped), "+
				"and run: muster release %d", cause, job, job)
		}
	}
	return ""
}

// isOutOfSight reports whether a stage will begin anew. A program that keeps only one save here may have a backup or an upload of
// the one before, unless a notice has stopped it at its first.
func isOutOfSight(series []*apiv1.Checkpoint, a *apiv1.Attempt) bool {
	kept := slices.DeleteFunc(slices.Clone(series), (*apiv1.Checkpoint).GetPruned)
	isInSight := func(c *apiv1.Checkpoint) bool { return c.AsidePath == "" }
	isFirstSave := len(series) == 1 && series[0].Step > 0 && a.Notice != nil
	return !slices.ContainsFunc(kept, isInSight) && (len(kept) > 1 || isFirstSave)
}
