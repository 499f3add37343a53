package fetch

import (
	"context"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// AddDefaultMemory fills View.DefaultMemoryPerCPU. Partitions are read only if one of the jobs waits for their default.
func AddDefaultMemory(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job, read *apiv1.ReadOptions) error {
	if view.DefaultMemoryPerCPU != nil || !slices.ContainsFunc(jobs, record.AwaitsDefaultMemory) {
		return nil
	}
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{Read: read})
	if err != nil {
		return err
	}
	view.DefaultMemoryPerCPU = map[string]uint64{}
	for _, p := range answer.GetConfiguration().GetPartitions() {
		view.DefaultMemoryPerCPU[p.GetName()] = p.GetDefaultMemoryPerCpuMb()
	}
	return nil
}

// AddAwaitedArrays fills View.Arrays with the unfinished arrays on which the jobs depend.
func AddAwaitedArrays(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job, read *apiv1.ReadOptions) error {
	awaited := map[uint32]bool{}
	for _, job := range jobs {
		conditions, _, _ := dependency.Parse(job.GetStatus().GetDependency()) // Text that cannot be parsed is shown as it is.
		for _, condition := range conditions {
			if condition.Job != 0 && !condition.One {
				awaited[condition.Job] = true
			}
		}
	}
	view.Arrays = map[uint32]bool{}
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(awaited)), pageSize) {
		listing, err := Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: ids, Active: true}, Brief: true, Read: read})
		if err != nil {
			return err
		}
		for _, job := range listing.Jobs {
			if id := job.GetStatus().GetArrayJobId(); id != 0 {
				view.Arrays[id] = true
			}
		}
	}
	return nil
}

// SetScriptExits gives each batch job that was ended from outside the exit status of its script, once that is reported. The job's own
// record keeps the status that was known when the job was ended.
func SetScriptExits(ctx context.Context, cluster session.Cluster, jobs []*apiv1.Job) error {
	interrupted := map[uint32]*apiv1.Job{}
	for _, job := range jobs {
		if wasScriptInterrupted(job) {
			interrupted[job.GetId()] = job
		}
	}
	for some := range slices.Chunk(slices.Collect(maps.Values(interrupted)), pageSize) {
		listing, err := Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: new(Named).Choose(some), Brief: true, AllSteps: true})
		if err != nil {
			return err
		}
		for _, step := range listing.Steps {
			job := interrupted[step.GetJobId()]
			if job != nil && step.GetId() == record.BatchStep && len(step.GetExits()) > 0 {
				job.Status.ExitCode, job.Status.ExitSignal = step.Exits[0].GetCode(), step.Exits[0].GetSignal()
			}
		}
	}
	return nil
}

func wasScriptInterrupted(job *apiv1.Job) bool {
	switch job.GetStatus().GetState() {
	case apiv1.JobState_JOB_STATE_CANCELLED, apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.JobState_JOB_STATE_PREEMPTED:
		endedWhilePending := job.GetStatus().GetAttempt() <= job.GetStatus().GetRestarts()
		return job.GetSpec().GetKind() == apiv1.JobKind_JOB_KIND_BATCH && !endedWhilePending
	default:
		return false
	}
}
