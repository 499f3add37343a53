package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file keeps a program from starting beside a save that it would load, that is known to be bad, and that Muster may not move.

// DescribeUnmovableSave is for an attempt that is about to start. It returns the cause and the remedy if there is such a save.
func DescribeUnmovableSave(v *state.View, a *apiv1.Attempt) string {
	job := v.Job(a.JobId)
	lastRun, _, wasReleased := sinceLastRun(v, a)
	hasRuleToGoOn := policy.Applies(job.Spec) && !policy.Acts(job.Spec, policy.LoadedBadSave)
	if v.Level() < level.SoundResumes || hasRuleToGoOn || wasReleased {
		return ""
	}
	if reason := describeStaleStage(v, lastRun); reason != "" || len(job.Spec.Checkpoint.GetDirectories()) > 0 {
		return reason
	}
	ledger := v.Ledger(job.Id)
	// A sweep must get to its other trials. It starts, and the srun that loads the save is ended.
	stopsJob := func(c *apiv1.Checkpoint) bool {
		return isSpoiled(v, c) && !(policy.Acts(job.Spec, policy.RepeatedNaN) && trainings.MayBeTrial(v, c))
	}
	if remedy := DescribeBadSave(v, job.Id); remedy != "" && slices.ContainsFunc(listBadFound(v, job.Id), stopsJob) {
		return "held: its program would load a save from after a divergence; " + remedy
	}
	if lastRun != nil || checkpoint.IsFound(ledger) || !picksItsOwn(v, job) {
		return ""
	}
	for _, c := range ledger {
		isRejected := c.Skipped && hasNaN(c) || c.Abandoned
		if isRejected && !checkpoint.IsCommitted(c) && isNewestInSight(ledger, c) {
			return fmt.Sprintf("held: the newest save of job %d, which it continues, has diverged or was rolled back, and Muster "+
				"moves no files without --checkpoint-dir; run: muster restart %d --checkpoint-dir=DIRECTORY",
				job.Spec.Checkpoint.GetFromJobId(), job.Id)
		}
	}
	return ""
}

// isSpoiled reports whether a save has NaN weights, or could not be sampled and follows the last good loss.
func isSpoiled(v *state.View, c *apiv1.Checkpoint) bool {
	bad := v.Attempt(c.JobId, c.Fence.GetAttempt()).GetBadOutput()
	followsNaN := c.Skipped && bad != nil && !bad.IsFailureLine && c.Step != bad.GoodStep
	return hasNaN(c) || followsNaN && !checkpoint.IsSound(c)
}

func hasNaN(c *apiv1.Checkpoint) bool {
	return c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
}

func isComplete(c *apiv1.Checkpoint) bool {
	return c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
}
