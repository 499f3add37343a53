package sbatch

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/follow"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// send submits the job and prints its id; with --test-only it asks whether the cluster would take it.
func send(ctx context.Context, s *session.Session, b *batch) int {
	job, failure := &apiv1.JobSubmission{Spec: b.spec, Script: b.script, Environment: b.env}, request.Batch
	job.Evaluation = completeEvaluation(ctx, s, b.evaluation)
	if b.options.Has("test-only") {
		failure = request.Test
	}
	cluster, ok := failure.Open(ctx, s, b.options)
	if !ok {
		return request.ErrorCode(s)
	}
	if b.stepAsksToResume {
		s.Line("the job gets --auto-resume, because an srun of its script asks for that")
	}
	if failure == request.Test {
		return request.WouldTake(ctx, s, cluster, job)
	}
	id, stored, ok := failure.Send(ctx, s, cluster, job)
	if !ok {
		return request.ErrorCode(s)
	}
	switch {
	case b.options.Has("parsable") && b.options.Has("clusters"):
		fmt.Fprintf(s.Stdout, "%d;%s\n", id, cluster.ClusterName())
	case b.options.Has("parsable"):
		fmt.Fprintf(s.Stdout, "%d\n", id)
	case b.options.Has("quiet"):
	case b.options.Has("clusters"):
		fmt.Fprintf(s.Stdout, "Submitted batch job %d on cluster %s\n", id, cluster.ClusterName())
	default:
		fmt.Fprintf(s.Stdout, "Submitted batch job %d\n", id)
	}
	if b.options.Has("verbose") {
		s.Line("job %d is stored by a majority of the controllers at index %d", id, stored.GetIndex())
	}
	if b.options.Has("wait") {
		return wait(ctx, s, cluster, id, b.spec.GetArray())
	}
	return 0
}

// wait follows the job, or all elements of an array, to the end. The highest exit code is sbatch's, as in Slurm.
func wait(ctx context.Context, s *session.Session, cluster session.Cluster, id uint32, array string) (code int) {
	var jobs []*apiv1.Job
	var err error
	if array != "" {
		jobs, err = follow.ArrayEnd(ctx, cluster, id, array)
	} else {
		var job *apiv1.Job
		if job, err = follow.Until(ctx, cluster, id, func(job *apiv1.Job) bool { return value.Ended(job.GetStatus().GetState()) }); err == nil {
			jobs = append(jobs, job)
		}
	}
	if err != nil {
		code = request.ErrorCode(s)
		if ctx.Err() == nil {
			s.Errorf("waiting for job %d: %s", id, s.Sentence(err))
		}
	}
	for _, job := range jobs {
		code = max(code, exitOf(job))
	}
	return code
}

// exitOf is the exit code for a job that has ended; a signal counts as 1.
func exitOf(job *apiv1.Job) int {
	status := job.GetStatus()
	if status.GetExitSignal() != 0 || (status.GetExitCode() == 0 && status.GetState() != apiv1.JobState_JOB_STATE_COMPLETED) {
		return submit.CodeRefused
	}
	return int(status.GetExitCode())
}
