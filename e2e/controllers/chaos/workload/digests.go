package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// finalDigestRounds bounds the tries to find all controllers at one revision at the end.
const finalDigestRounds = 20

func (w *Workload) sampleDigests(ctx context.Context, random *rand.Rand) {
	for wake.Sleep(w.active, between(random, time.Second, 3*time.Second)) {
		w.readDigests(ctx)
	}
}

// compareDigests samples until all controllers answer at the same revision.
func (w *Workload) compareDigests(ctx context.Context) {
	for range finalDigestRounds {
		if w.readDigests(ctx) || !wake.Sleep(ctx, pollInterval) {
			return
		}
	}
	w.noteProblem("the controllers did not all reach the same revision in %d tries", finalDigestRounds)
}

// readDigests asks all controllers at once for their own state, and reports whether every member answered at the same revision.
func (w *Workload) readDigests(ctx context.Context) (isLevel bool) {
	_ = w.api.call(ctx, func(ctx context.Context, api *client.Client) error { // Without a client there is no sample.
		addresses := api.Controllers()
		answers := make([]*apiv1.GetClusterResponse, len(addresses))
		var calls sync.WaitGroup
		for i, address := range addresses {
			calls.Go(func() { answers[i] = w.readDigest(ctx, api, address) })
		}
		calls.Wait()
		answers = slices.DeleteFunc(answers, func(a *apiv1.GetClusterResponse) bool { return a == nil })
		isLevel = len(answers) > 0 && !slices.ContainsFunc(answers, func(a *apiv1.GetClusterResponse) bool {
			return len(a.Members) > len(answers) || revisionOf(a) != revisionOf(answers[0])
		})
		return nil
	})
	return isLevel
}

// readDigest records one controller's answer, and returns it; nil if there is none.
func (w *Workload) readDigest(ctx context.Context, api *client.Client, address string) *apiv1.GetClusterResponse {
	stale := &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}
	answer, err := apiv1connect.NewClusterServiceClient(api.Peer(address)).GetCluster(w.api.withToken(ctx), &apiv1.GetClusterRequest{Read: stale})
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		if errdetail.Reason(err) == "QUARANTINED" {
			w.noteQuarantineLocked(history.Quarantine{Controller: address, Message: errdetail.Sentence(err)})
		}
		return nil
	}
	for _, member := range answer.Members {
		if member.Quarantine != "" {
			w.noteQuarantineLocked(history.Quarantine{Controller: member.ApiAddress, Message: member.Quarantine})
		}
	}
	w.record.Digests = append(w.record.Digests, history.Digest{Controller: address, Revision: revisionOf(answer), Value: answer.Digest})
	return answer
}

func (w *Workload) noteQuarantineLocked(quarantine history.Quarantine) {
	if !slices.Contains(w.record.Quarantines, quarantine) {
		w.record.Quarantines = append(w.record.Quarantines, quarantine)
	}
}

func revisionOf(answer *apiv1.GetClusterResponse) string {
	revision := answer.GetInfo().GetRevision()
	return fmt.Sprintf("%d.%d.%d", revision.GetIncarnation(), revision.GetIndex(), revision.GetOrdinal())
}
