package workload

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// chargeInterval is short enough to see every charge, although a node keeps only its newest ones and a resume clears them.
const chargeInterval = 3 * time.Second

func (w *Workload) sampleCharges(context.Context, *rand.Rand) {
	for wake.Sleep(w.active, chargeInterval) {
		_, _ = w.readNodes(w.active) // Finish reads them once more, and reports a failure.
	}
}

func (w *Workload) noteCharges(node *apiv1.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, fault := range node.Faults {
		charge := history.Charge{Node: node.Spec.Name, Time: fault.Time.AsTime(), JobID: fault.JobId, Message: fault.Sentence}
		if !slices.Contains(w.record.Charges, charge) {
			w.record.Charges = append(w.record.Charges, charge)
		}
	}
}
