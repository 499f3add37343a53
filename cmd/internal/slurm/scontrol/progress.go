package scontrol

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// readyInterval is how often wait_job asks. The limits on preparing a job bound the wait.
const readyInterval = time.Second

// waitJob returns when a job's nodes are ready, and fails if the job has none.
func waitJob(ctx context.Context, c *call) error {
	if len(c.words) != 1 {
		return fmt.Errorf("wait_job takes one job id, not %d", len(c.words))
	}
	id, isPlain, err := fetch.JobID(c.words[0])
	if err != nil || !isPlain {
		return fmt.Errorf("Invalid job id: %s; in an array give $SLURM_JOB_ID", c.words[0])
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	for {
		answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return c.fail(fetch.Error("slurm_load_jobs", err))
		}
		state := answer.GetJob().GetStatus().GetState()
		if state == apiv1.JobState_JOB_STATE_RUNNING {
			return nil
		}
		if state != apiv1.JobState_JOB_STATE_CONFIGURING {
			return fmt.Errorf("Job %d is not running: it is pending or has ended", id)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(readyInterval):
		}
	}
}

// completing lists the jobs that wait for cleanup, with the nodes that have not confirmed it.
func completing(ctx context.Context, c *call) error {
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	list, err := fetch.ListNodes(ctx, cluster, false)
	listing := &fetch.Listing{}
	if err == nil && len(list.Completing) > 0 {
		filter := &apiv1.JobFilter{JobIds: slices.Collect(maps.Keys(list.Completing))}
		listing, err = fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: filter, Brief: true})
	}
	if err != nil {
		return c.fail(fetch.Error("slurm_load_jobs", err))
	}
	up, down := map[uint32][]string{}, map[uint32][]string{}
	for _, node := range list.Nodes {
		hosts := up
		if node.GetState() == apiv1.NodeState_NODE_STATE_DOWN {
			hosts = down
		}
		for _, owner := range node.GetOwners() {
			hosts[uint32(owner>>32)] = append(hosts[uint32(owner>>32)], node.GetSpec().GetName())
		}
	}
	for _, job := range listing.Jobs {
		if !job.GetStatus().GetCompleting() {
			continue
		}
		end, seconds := record.At(job.GetStatus().GetEndTime()), int64(0)
		if !end.IsZero() {
			seconds = max(0, int64(listing.Now.Sub(end).Seconds()))
		}
		line := fmt.Sprintf("JobId=%d EndTime=%s CompletingTime=%s ", job.GetId(), c.s.TimeFormat().Stamp(end, "Unknown"), value.Padded(seconds))
		if hosts := up[job.GetId()]; len(hosts) > 0 {
			line += "Nodes(COMPLETING)=" + notation.Fold(hosts) + " "
		}
		if hosts := down[job.GetId()]; len(hosts) > 0 {
			line += "Nodes(DOWN)=" + notation.Fold(hosts) + " "
		}
		fmt.Fprintln(c.s.Stdout, line)
	}
	return nil
}
