package ledger

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ReturnTo takes back SkipTo for the checkpoint of a step. Lower steps that the job has saved meanwhile would outrank
// that checkpoint, because they were saved later, so they are skipped.
func ReturnTo(tx txn.Tx, job *apiv1.Job, step uint64) {
	Unskip(tx, job, step)
	candidates := checkpoint.Candidates(tx.State.Ledger(job.Id), job.Spec.Checkpoint)
	position := slices.IndexFunc(candidates, func(c *apiv1.Checkpoint) bool { return c.Step >= step })
	outranking := candidates[:max(0, position)]
	setSkipped(tx, job, "it was saved while the job tried an older checkpoint", func(c *apiv1.Checkpoint) bool {
		return slices.Contains(outranking, c)
	})
}
