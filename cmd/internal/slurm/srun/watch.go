package srun

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/follow"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// changes tells when something of a job has changed that may leave room for a step.
type changes struct {
	seen wake.Signal   // has one value when something has
	over chan struct{} // closed when watching is pointless
	err  error         // why, then
	stop func()
}

// changes begins to watch the enclosing job. The present state counts as a change: the step that was in the way may have ended before.
func (r *run) changes(ctx context.Context, cluster session.Cluster) *changes {
	ctx, cancel := context.WithCancel(ctx)
	c := &changes{seen: wake.NewSignal(), over: make(chan struct{})}
	first := true
	var group sync.WaitGroup
	group.Go(func() {
		err := follow.Changes(ctx, cluster, r.job, func(batch *apiv1.WatchJobsResponse) {
			if !first && !freed(batch) {
				return
			}
			first = false
			c.seen.Notify()
		})
		if ctx.Err() == nil {
			c.err = err
			close(c.over)
		}
	})
	c.stop = func() { cancel(); group.Wait() }
	return c
}

// freed tells whether a batch of changes may have left room: the job has changed, a step has ended or some of its nodes have.
func freed(batch *apiv1.WatchJobsResponse) bool {
	if len(batch.GetJobs()) > 0 {
		return true
	}
	for _, step := range batch.GetSteps() {
		nodes := 0
		for _, g := range step.GetPlacement().GetGroups() {
			nodes += len(g.GetNodes())
		}
		if step.GetState() > apiv1.StepState_STEP_STATE_RUNNING || len(step.GetUnreported()) < nodes {
			return true
		}
	}
	return false
}

// patience is how long srun waits for resources; it never ends without --immediate.
func (r *run) patience() (<-chan time.Time, func()) {
	if r.immediate == nil {
		return nil, func() {}
	}
	timer := time.NewTimer(*r.immediate)
	return timer.C, func() { timer.Stop() }
}
