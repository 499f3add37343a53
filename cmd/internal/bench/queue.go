package bench

import (
	"context"
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// queueFull is how many jobs wait in "queue": just below the limit of a cluster.
	queueFull = 950_000
	// queueFirst is how many wait when the rate is measured that the other one is compared with.
	queueFirst = 1000
	// queueBatch and queueCallers are the jobs of a call and the callers.
	queueBatch, queueCallers = 100, 8
	// queuePasses is how many passes of the planner are looked at.
	queuePasses = 5
)

// queue measures what a million waiting jobs cost: the rate of submissions beside them compared with a short queue, a pass of the planner, memory.
func queue(ctx context.Context, r *run) error {
	apis, err := r.clients(ctx, queueCallers)
	if err != nil {
		return err
	}
	defer closeAll(apis)
	// Nothing is free, so that all others wait for nodes, and are planned for.
	for range 4 {
		filler := submission("filler", false)
		filler.Script = []byte("#!/bin/sh\nexec sleep 36000\n")
		filler.Spec.Resources.Exclusive, filler.Spec.TimeLimitS = true, 36_000
		if _, err := apis[0].Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{filler}}); err != nil {
			return err
		}
	}
	waiting := 0
	add := func(jobs int) error {
		calls := jobs / queueBatch
		_, err := parallel(ctx, queueCallers, func(ctx context.Context, caller int) (int, error) {
			for i := caller; i < calls; i += queueCallers {
				if err := submitMany(ctx, apis[caller], queueBatch, "waits", false); err != nil {
					return 0, err
				}
			}
			return 0, nil
		})
		waiting += jobs
		return err
	}
	rate := func() (float64, error) {
		begin, before := time.Now(), waiting
		for time.Since(begin) < time.Duration(r.Seconds)*time.Second/4 {
			if err := add(queueBatch * queueCallers); err != nil {
				return 0, err
			}
		}
		return float64(waiting-before) / time.Since(begin).Seconds(), nil
	}
	if err := add(queueFirst); err != nil {
		return err
	}
	short, err := rate()
	if err != nil {
		return err
	}
	r.say("%.0f jobs/s with a short queue; submitting up to %d", short, queueFull)
	if err := add((queueFull - waiting) / queueBatch * queueBatch); err != nil {
		return err
	}
	long, err := rate()
	if err != nil {
		return err
	}
	r.tell("jobs_a_second_short_queue", "1/s", short)
	r.tell("jobs_a_second_long_queue", "1/s", long)
	r.add("rate_kept", "ratio", 0.5, true, []float64{long / short})
	if err := r.passes(ctx, apis[0]); err != nil {
		return err
	}
	return r.controllersMemory(ctx, 4096)
}

// passes adds how long the planner took for some passes, each after another job was submitted.
func (r *run) passes(ctx context.Context, api *client.Client) error {
	var took []float64
	seen := uint64(0)
	for len(took) < queuePasses {
		if err := submitMany(ctx, api, 1, "another", false); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
		}
		answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return fmt.Errorf("get scheduler statistics: %w", err)
		}
		if s := answer.GetScheduler(); s.GetPasses() > seen {
			seen = s.GetPasses()
			took = append(took, float64(s.GetLastPassUs())/1000)
		}
	}
	r.add("pass", "ms", 1000, false, took)
	return nil
}
