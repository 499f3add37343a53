package node

import (
	"context"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/ledger"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// trainingStepsLevel is the feature level from which controllers judge a script by what its steps have trained and saved.
const trainingStepsLevel = 11

// reportTraining puts what a step that has ended has trained and saved into the journal, ahead of the step's end.
func (a *Agent) reportTraining(ctx context.Context, s *step, hasFailed bool) {
	a.mu.Lock()
	at, order := a.attempts[s.key], s.record.GetOrder()
	isLive := at != nil && !at.ended && !at.reaping
	a.mu.Unlock()
	isJudged := order.GetFeatureLevel() >= trainingStepsLevel && order.GetJob().GetSpec().GetRecovery().GetAutoResume()
	if !isLive || !isJudged {
		return
	}
	if follower := a.observed.followerOf(ctx, order); follower != nil {
		follower.CatchUp(ctx)
	}
	a.progress.Flush(ctx, nameOf(order))
	if s.id == environ.BatchStep && !hasFailed {
		a.lastLook(ctx, at, order)
	}
}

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
			return a.checkpoints(at, order), true
		}
	}
	return ledger.Attempt{}, false
}
