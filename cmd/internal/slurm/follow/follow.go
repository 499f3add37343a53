// Package follow watches one job through everything that becomes of it, over controllers that die and are replaced.
//
// Invariants: no change is missed for good: a watch that breaks is opened again where it was, and one that is too old begins anew
// with the job as it is. Only a refusal that would be repeated, or the loss of the job, ends it before its context does.
//
// It is called by commands that live as long as a job or a step (srun, salloc, sbatch --wait). It never changes anything.
package follow

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// retry is the pause before a broken watch is opened again. It is shorter than an election.
const retry = 200 * time.Millisecond

// Changes gives every change of a job and its steps to seen, first the present state, until ctx ends or asking again is pointless, which
// the error says.
func Changes(ctx context.Context, cluster session.Cluster, id uint32, seen func(*apiv1.WatchJobsResponse)) error {
	var after *apiv1.Revision
	job := &presence{cluster: cluster, id: id}
	for {
		err := once(ctx, job, &after, seen)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil && pointless(err) {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(retry):
		}
	}
}

// once follows one connection until it breaks, or must begin anew.
func once(ctx context.Context, job *presence, after **apiv1.Revision, seen func(*apiv1.WatchJobsResponse)) error {
	if *after == nil {
		job.beginListing()
	}
	stream, err := job.cluster.Jobs().WatchJobs(ctx, &apiv1.WatchJobsRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{job.id}}, After: *after})
	if err != nil {
		return err
	}
	defer stream.Close()
	for {
		batch, err := stream.Receive()
		if err != nil {
			return err
		}
		if batch.GetRelist() {
			*after = nil
			return nil
		}
		if seen(batch); ctx.Err() != nil {
			return ctx.Err()
		}
		*after = batch.GetRevision()
		if err := job.check(ctx, batch); err != nil {
			return err
		}
	}
}

// pointless tells whether asking again would be answered in the same way.
func pointless(err error) bool {
	if errors.Is(err, errLost) {
		return true
	}
	switch connect.CodeOf(err) {
	case connect.CodePermissionDenied, connect.CodeInvalidArgument, connect.CodeUnimplemented, connect.CodeUnauthenticated:
		return true
	}
	return false
}

// Job sends the job to jobs now and whenever it changes, until Changes would end. It closes jobs when it returns.
func Job(ctx context.Context, cluster session.Cluster, id uint32, jobs chan<- *apiv1.Job) error {
	defer close(jobs)
	return Changes(ctx, cluster, id, func(batch *apiv1.WatchJobsResponse) {
		for _, job := range batch.GetJobs() {
			if job.GetId() != id {
				continue
			}
			select {
			case jobs <- job:
			case <-ctx.Done():
				return
			}
		}
	})
}

// Until returns the job as soon as it is as awaited.
func Until(ctx context.Context, cluster session.Cluster, id uint32, awaited func(*apiv1.Job) bool) (*apiv1.Job, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var found *apiv1.Job
	err := Changes(ctx, cluster, id, func(batch *apiv1.WatchJobsResponse) {
		for _, job := range batch.GetJobs() {
			if found == nil && job.GetId() == id && awaited(job) {
				found = job
				cancel()
			}
		}
	})
	if found != nil {
		return found, nil
	}
	return nil, err
}
