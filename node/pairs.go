package node

import (
	"context"

	"github.com/muster-hpc/muster/node/internal/freeport"
	"github.com/muster-hpc/muster/node/internal/pairtest"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// testPairs delays the confirmation of an attempt's cleanup for as long as its nodes are tested in pairs.
func (a *Agent) testPairs(ctx context.Context, at *attempt) {
	job, fence := at.record.GetJobId(), at.record.GetFence()
	latestOrder := func() *nodev1.DesiredAttempt { return workorder.Find(a.desired(), workorder.NewKey(job, fence)) }
	report := func(answer *apiv1.PairAnswer) {
		if reservation, port, err := freeport.Reserve(); err == nil { // Without a port, the next test has no result.
			answer.Port = port
			_ = reservation.Close()
		}
		a.append(ctx, &logv1.TaskReport{JobId: job, Fence: fence, Event: &logv1.TaskReport_PairAnswer{PairAnswer: answer}})
		a.mu.Lock()
		defer a.mu.Unlock()
		a.announce()
	}
	pairtest.Member{Order: latestOrder, Check: a.health.Site.TestPair, Report: report}.TakePart(ctx)
}
