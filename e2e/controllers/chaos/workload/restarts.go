package workload

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func (w *Workload) runRestarts(ctx context.Context, random *rand.Rand) {
	w.keepRestarting(ctx, random, w.fastTrainer)
}

// keepRestarting rolls a job back, and restarts it, in turn. Each try has a new request id, so only the key protects it.
func (w *Workload) keepRestarting(ctx context.Context, random *rand.Rand, job uint32) {
	for isRollback := true; wake.Sleep(w.active, between(random, 20*time.Second, 45*time.Second)); isRollback = !isRollback {
		restart := &apiv1.RestartRequest{IdempotencyKey: client.NewRequestID(), GraceS: new(uint32(2))}
		var answer *apiv1.UpdateJobResponse
		err := w.userAPI.insist(ctx, func(ctx context.Context, api *client.Client) (err error) {
			if isRollback {
				if restart.FromStep, err = newestStep(ctx, api, job); err != nil {
					return err
				}
			}
			answer, err = api.Jobs().UpdateJob(ctx, &apiv1.UpdateJobRequest{
				RequestId: client.NewRequestID(), JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Restart{Restart: restart},
			})
			return err
		})
		isTooLate := func(refusal *apiv1.ErrorDetail) bool {
			return refusal.Reason == string(history.JobEnded) || refusal.Reason == "CHECKPOINT_UNKNOWN"
		}
		if err != nil || len(slices.DeleteFunc(answer.Refusals, isTooLate)) > 0 {
			w.noteProblem("restart job %d (%v): %v %v", job, restart, err, answer.GetRefusals())
		}
	}
}

// newestStep returns the highest step of the job's present branch in the ledger, or nil. The trainer has usually saved later ones.
func newestStep(ctx context.Context, api *client.Client, job uint32) (step *uint64, _ error) {
	listed, err := api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: job})
	for _, c := range listed.GetCheckpoints() {
		isUsable := c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !c.Abandoned && !c.Torn && !c.Pruned
		if isUsable && (step == nil || c.Step > *step) {
			step = &c.Step
		}
	}
	return step, err
}

func requestedRestarts(attempts []*apiv1.Attempt) (restarts []history.Restart) {
	for _, a := range attempts {
		if a.Restart != nil {
			restarts = append(restarts, history.Restart{Attempt: int(a.Number), FromStep: int(a.Restart.GetFromStep())})
		}
	}
	return restarts
}
