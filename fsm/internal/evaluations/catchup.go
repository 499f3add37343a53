package evaluations

import (
	"cmp"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// catchUp gives the free part of the backlog to checkpoints that were passed over, newest first. They had no pin meanwhile, because
// evaluations that never start must not fill the disk on which the training saves.
func (r *review) catchUp() {
	status, backlog := r.training.Status, cmp.Or(r.training.Spec.Evaluation.GetBacklog(), defaultBacklog)
	isCancelled := cmp.Or(status.EndingState, status.State) == apiv1.JobState_JOB_STATE_CANCELLED
	if isCancelled || r.findWaiting() >= 0 {
		return
	}
	for at := len(r.entries) - 1; at >= 0 && len(r.counts.ActiveJobIds) < int(backlog); at-- {
		c := r.entries[at]
		wasPassedOver := c.Evaluation.GetState() == skipped && c.Evaluation.JobId == 0
		if !wasPassedOver || !isVerified(c) || r.exceedsKeep(c) {
			continue
		}
		result := r.queue.Submit(r.training, r.subjectOf(c))
		if result.Refusal != nil {
			return
		}
		r.counts.SkippedEvaluations--
		r.recordJob(at, result.JobId)
	}
}

// exceedsKeep reports whether retention may already be deleting a checkpoint that has no pin.
func (r *review) exceedsKeep(c *apiv1.Checkpoint) bool {
	keep := r.training.Spec.Checkpoint.GetKeep()
	return keep > 0 && r.counts.Count-c.VerifiedNumber >= keep
}
