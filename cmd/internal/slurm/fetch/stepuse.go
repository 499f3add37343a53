package fetch

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// AddRunningSteps fills View.Steps for those of the jobs that run.
func AddRunningSteps(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job, read *apiv1.ReadOptions) error {
	var running []uint32
	for _, job := range jobs {
		if job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_RUNNING {
			running = append(running, job.GetId())
		}
	}
	view.Steps = map[uint32][]*apiv1.Step{}
	for ids := range slices.Chunk(running, pageSize) {
		listing, err := Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: ids, Active: true}, Brief: true, Steps: true, Read: read})
		if err != nil {
			return err
		}
		for _, step := range listing.Steps {
			if step.GetState() == apiv1.StepState_STEP_STATE_RUNNING && step.GetId() != record.BatchStep {
				view.Steps[step.GetJobId()] = append(view.Steps[step.GetJobId()], step)
			}
		}
	}
	return nil
}
