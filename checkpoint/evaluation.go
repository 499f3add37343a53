package checkpoint

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// AwaitsEvaluation reports whether a checkpoint is pinned for an evaluation that has not ended. That is independent of
// the user's own pin.
func AwaitsEvaluation(c *apiv1.Checkpoint) bool {
	state := c.GetEvaluation().GetState()
	return state == apiv1.CheckpointEvaluation_STATE_WAITING || state == apiv1.CheckpointEvaluation_STATE_ACTIVE
}
