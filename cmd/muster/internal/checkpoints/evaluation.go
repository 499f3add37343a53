package checkpoints

import (
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// describeEvaluation says what became of a checkpoint that was due for an evaluation.
func describeEvaluation(e *apiv1.CheckpointEvaluation) string {
	switch message := value.Safe(e.Message); e.State {
	case apiv1.CheckpointEvaluation_STATE_WAITING:
		return fmt.Sprintf("pinned for an evaluation that waits (%s)", message)
	case apiv1.CheckpointEvaluation_STATE_ACTIVE:
		return fmt.Sprintf("pinned for evaluation job %d", e.JobId)
	case apiv1.CheckpointEvaluation_STATE_ENDED:
		return fmt.Sprintf("evaluation job %d %s", e.JobId, message)
	default:
		return fmt.Sprintf("not evaluated (%s)", message)
	}
}
