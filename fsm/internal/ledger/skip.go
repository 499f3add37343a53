package ledger

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SkipTo makes a job resume from one of its candidates, by skipping the better ones.
func SkipTo(tx txn.Tx, job *apiv1.Job, target *apiv1.Checkpoint) {
	candidates := checkpoint.Candidates(tx.State.Ledger(job.Id), job.Spec.Checkpoint)
	better := candidates[:slices.Index(candidates, target)]
	setSkipped(tx, job, true, func(c *apiv1.Checkpoint) bool { return slices.Contains(better, c) })
}

// Unskip takes back the skipping of a step, because that has not helped.
func Unskip(tx txn.Tx, job *apiv1.Job, step uint64) {
	setSkipped(tx, job, false, func(c *apiv1.Checkpoint) bool { return c.Skipped && c.Step == step })
}

func setSkipped(tx txn.Tx, job *apiv1.Job, skipped bool, which func(*apiv1.Checkpoint) bool) {
	ledger := tx.State.Ledger(job.Id)
	if !slices.ContainsFunc(ledger, which) {
		return
	}
	for i, c := range ledger {
		if which(c) {
			ledger = recovery.Change(ledger, i, func(c *apiv1.Checkpoint) { c.Skipped, c.Revision = skipped, tx.Revision })
		}
	}
	PutChanged(tx, job, ledger)
}
