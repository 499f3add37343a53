package node

import (
	"context"

	"github.com/muster-hpc/muster/node/ledger"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// VerifyCheckpoint compares a checkpoint of a job that runs here with its files.
func (a *Agent) VerifyCheckpoint(ctx context.Context, r *nodev1.VerifyCheckpointRequest) (*nodev1.VerifyCheckpointResponse, error) {
	attempt, isRunning := a.runningCheckpoints(r.GetCheckpoint().GetJobId())
	if !isRunning || a.ledger == nil {
		return nil, ErrNoAttempt
	}
	return &nodev1.VerifyCheckpointResponse{FaultMessage: clip(a.ledger.FindFault(ctx, attempt, r.Checkpoint))}, nil
}

func (a *Agent) runningCheckpoints(job uint32) (ledger.Attempt, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, order := range a.control.desired {
		at := a.attempts[keyOf(job, order.GetFence())]
		if at != nil && order.GetJob().GetId() == job && order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING {
			return a.checkpoints(at.describe(order, a.control.settings)), true
		}
	}
	return ledger.Attempt{}, false
}
