package scontrol

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// idleNodeMessage is what health checks look for, with exit code 1, to tell an idle node from a failure.
const idleNodeMessage = "No slurmstepd's found on this node"

// listJobs prints the ids of the jobs on a node: the one that is named, or else the caller's.
func listJobs(ctx context.Context, c *call) error {
	if len(c.words) > 1 {
		return errors.New("too many arguments for listjobs: name one node, or none for this node")
	}
	node := c.s.LocalNode()
	if len(c.words) == 1 {
		node = c.words[0]
	}
	cluster, err := c.clusterToShow(ctx)
	if err != nil {
		return err
	}
	ids, err := findJobsOnNode(ctx, cluster, node)
	if err != nil {
		return fmt.Errorf("cannot list the jobs of node %s: %s", node, c.s.Sentence(err))
	}
	if c.options.Has("json") {
		jobs := []document.Object{}
		for _, id := range ids {
			jobs = append(jobs, document.Object{{Key: "job_id", Value: id}})
		}
		return c.printJSON(cluster.ClusterName(), document.Object{{Key: "jobs", Value: jobs}})
	}
	if len(ids) == 0 {
		return c.fail(idleNodeMessage)
	}
	fmt.Fprintln(c.s.Stdout, "JOBID")
	for _, id := range ids {
		fmt.Fprintln(c.s.Stdout, id)
	}
	return nil
}

// findJobsOnNode fails for an unknown node, because cleanup scripts delete the files of every job that is not listed.
func findJobsOnNode(ctx context.Context, cluster session.Cluster, node string) ([]uint32, error) {
	names := []string{node}
	known, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
	if err != nil {
		return nil, err
	}
	if len(known.GetNodes()) == 0 {
		return nil, errors.New("the cluster has no such node")
	}
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Nodes: names, Active: true}, Brief: true})
	if err != nil {
		return nil, err
	}
	// The node's own record also has spares, and jobs that are still leaving it.
	ids := slices.Clone(record.OwnerJobs(known.GetNodes()[0]))
	for _, job := range listing.Jobs {
		if row := (&record.Row{Job: job}); !row.Pending() && row.OnNodes(record.NewNodeSet(names)) {
			ids = append(ids, job.GetId())
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}
