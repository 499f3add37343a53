package srun

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// checkTogether checks and completes a step with several parts for which srun makes the allocation.
func (r *run) checkTogether() error {
	for _, o := range recovery.Options {
		if r.options.Has(o.Name) {
			return refused("--%s applies to a job that restarts, but srun runs several programs (A : B), or one with --bcast, once: give it to sbatch", o.Name)
		}
	}
	if !r.options.Has("kill-on-bad-exit") && slices.ContainsFunc(r.asks(), submit.RequestsGPUs) { // each part has nodes of its own: see killByDefault
		r.spec.TaskOptions.KillOnBadExit = true
	}
	return nil
}

// needsAllocation reports whether srun's own job must exist before its step: one of several parts, or with a program to copy.
func (r *run) needsAllocation() bool { return len(r.parts) > 0 || r.options.Has("bcast") }

// submission is the job that srun asks for: one that runs the program, or for several parts an allocation with a component for each. That names the
// program too, so that the controllers end it if srun is killed.
func (r *run) submission() *apiv1.JobSubmission {
	if !r.needsAllocation() {
		return &apiv1.JobSubmission{Spec: r.spec, Environment: r.env}
	}
	asks := r.asks()
	for i := range asks {
		asks[i] = proto.CloneOf(asks[i])
	}
	spec := proto.CloneOf(r.spec)
	spec.Kind, spec.Resources, spec.TaskOptions = apiv1.JobKind_JOB_KIND_ALLOCATION, submit.Join(asks), &apiv1.TaskOptions{SiteOptions: r.spec.GetTaskOptions().GetSiteOptions()}
	if len(asks) == 1 {
		spec.Resources = proto.CloneOf(r.spec.Resources)
	}
	// The containers decide which nodes qualify.
	spec.TaskOptions.Container = r.spec.GetTaskOptions().GetContainer()
	var further []*apiv1.TaskOptions
	for _, part := range r.parts {
		further = append(further, part.GetTaskOptions())
	}
	spec.ComponentContainers = submit.ComponentContainers(further)
	return &apiv1.JobSubmission{Spec: spec}
}

// together makes a heterogeneous allocation, runs each part of the step on its component, and gives the nodes back.
func (r *run) together(ctx context.Context, cluster session.Cluster) (code int) {
	id, _, ok := request.Allocation.Send(ctx, r.s, cluster, r.submission())
	if !ok {
		return request.ErrorCode(r.s)
	}
	defer func() { request.GiveBack(ctx, r.s, cluster, id, code, 0) }()
	q := &queue{run: r, cluster: cluster, id: id, since: r.s.Now()}
	job, err := q.await(ctx, func(s *apiv1.JobStatus) bool { return s.GetState() == apiv1.JobState_JOB_STATE_RUNNING })
	if err != nil {
		return r.lost(err)
	}
	if value.Ended(job.GetStatus().GetState()) {
		return q.over(job)
	}
	q.allocated()
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		submit.Explain(r.s, "Unable to look up the allocation", err)
		return request.ErrorCode(r.s)
	}
	r.job, r.attempt = id, job.GetStatus().GetAttempt()
	r.spec.TimeLimitS, r.spec.WarnSignal = 0, nil // the job has them
	r.spec.Resources = onShares(r.spec.GetResources(), 0, answer.GetShares())
	for i, part := range r.parts {
		part.Resources = onShares(part.GetResources(), uint32(i+1), answer.GetShares())
	}
	return r.step(ctx, cluster, true)
}

// onShares returns what a part of the step asks for that has all of the component which was asked for so.
func onShares(asked *apiv1.ResourceRequest, component uint32, shares []*apiv1.NodeShare) *apiv1.ResourceRequest {
	ask := &apiv1.ResourceRequest{
		NtasksPerNode: asked.GetNtasksPerNode(), CpusPerTask: asked.GetCpusPerTask(), Overcommit: asked.GetOvercommit(), OneThreadPerCore: asked.GetOneThreadPerCore(),
		GpusPerTask: asked.GetGpusPerTask(), GpusPerNode: asked.GetGpusPerNode(), GpusTotal: asked.GetGpusTotal(), GpusOption: asked.GetGpusOption(),
		GpuType: asked.GetGpuType(), NtasksPerGpu: asked.GetNtasksPerGpu(), CpusPerGpu: asked.GetCpusPerGpu(), Gres: asked.GetGres(),
		PackTasks: asked.GetPackTasks(),
	}
	for _, share := range shares {
		if share.GetComponent() == component {
			ask.NodeList, ask.Ntasks = append(ask.NodeList, share.GetNode()), ask.Ntasks+share.GetTasks()
		}
	}
	ask.NodesMin, ask.NodesMax = uint32(len(ask.NodeList)), uint32(len(ask.NodeList))
	return ask
}
