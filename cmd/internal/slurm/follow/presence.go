package follow

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var errLost = errors.New("the job does not exist any more; it may have been lost in a restore of the controllers. Check its output, and submit it again")

// presence notices that a watched job is missing for good. A watch says nothing of a job that a restore has lost.
type presence struct {
	cluster session.Cluster
	id      uint32
	// isListed is whether the job has appeared since the watch last began anew.
	isListed bool
	// hasStarted is whether the job was last seen outside the queue. A node may then still run it, and report late.
	hasStarted bool
	// missingSince is zero while the job is not known to be missing.
	missingSince time.Time
}

func (p *presence) beginListing() { p.isListed = false }

// check takes in a batch of the watch, and returns errLost if the job will not appear again.
func (p *presence) check(ctx context.Context, batch *apiv1.WatchJobsResponse) error {
	for _, job := range batch.GetJobs() {
		if job.GetId() == p.id {
			p.isListed, p.missingSince = true, time.Time{}
			p.hasStarted = job.GetStatus().GetState() != apiv1.JobState_JOB_STATE_PENDING
		}
	}
	if p.isListed || batch.GetRevision() == nil {
		return nil
	}
	if p.missingSince.IsZero() {
		p.missingSince = time.Now()
	}
	if p.hasStarted && time.Since(p.missingSince) < adoption.Wait {
		return nil
	}
	// The controllers answer "unavailable" for as long as they expect that the job may be adopted.
	if _, err := p.cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: p.id}); connect.CodeOf(err) == connect.CodeNotFound {
		return errLost
	}
	return nil
}
