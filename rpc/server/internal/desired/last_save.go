package desired

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// lastSave tells a node how much space a job's saves need; nil if the job has none, or does not wait for space.
func lastSave(view desiredView, job *apiv1.Job) *apiv1.Checkpoint {
	if !job.Spec.GetAutomaticRecovery() {
		return nil
	}
	var last *apiv1.Checkpoint
	for _, c := range view.Ledger(job.Id) {
		isFullSave := c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !c.WeightsOnly && !c.Excluded
		isOwn := c.Fence.GetAttempt() > 0 && c.JobId == job.Id
		if isFullSave && isOwn && !c.CommitTime.AsTime().Before(last.GetCommitTime().AsTime()) {
			last = c
		}
	}
	if last == nil || last.FoundDirectory != "" { // The test for space would write there.
		return nil
	}
	return &apiv1.Checkpoint{Path: last.Path, Bytes: last.Bytes, Fence: last.Fence}
}
