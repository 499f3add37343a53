package ledger

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SkipStale skips entries of a stage that began after an unfinished training.
func SkipStale(tx txn.Tx, job *apiv1.Job, stale []*apiv1.Checkpoint) {
	setSkipped(tx, job, "its stage began after a training that had not finished", func(c *apiv1.Checkpoint) bool {
		return !IsRejected(c) && slices.Contains(stale, c)
	})
}
