package srun

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// explainMissingJob prints Slurm's message if err says that the job has ended or is unknown, and reports whether it did. The usual cause
// is a shell that has outlived its allocation.
func (r *run) explainMissingJob(err error) bool {
	switch errdetail.Reason(err) {
	case "JOB_ENDED":
		r.s.Errorf("Slurm job %d has expired", r.job)
	case "JOB_UNKNOWN":
		r.s.Errorf("Unable to confirm allocation for job %d: %s", r.job, submit.Wording("JOB_UNKNOWN"))
	default:
		return false
	}
	r.s.Line("Check SLURM_JOB_ID environment variable. Expired or invalid job %d", r.job)
	return true
}

// explainExcess prints Slurm's message if err refuses a step that asks for more than the job has in total, and reports whether it did.
func (r *run) explainExcess(ctx context.Context, cluster session.Cluster, ask *apiv1.ResourceRequest, err error) bool {
	if errdetail.Reason(err) != "STEP_IMPOSSIBLE" {
		return false
	}
	answer, lookUpErr := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
	if lookUpErr != nil {
		return false
	}
	has := answer.GetJob().GetStatus()
	cpus := uint64(ask.GetNtasks()) * uint64(max(1, ask.GetCpusPerTask()))
	message := fmt.Sprintf("Unable to create step for job %d: ", r.job)
	switch {
	case ask.GetNodesMin() > has.GetNumNodes():
		message = fmt.Sprintf("Only allocated %d nodes asked for %d", has.GetNumNodes(), ask.GetNodesMin())
	case submit.RequestsGPUs(ask) && has.GetNumGpus() == 0:
		message += value.ErrGres.Error()
	case cpus > uint64(has.GetNumCpus()) && !ask.GetOvercommit():
		message += "More processors requested than permitted"
	default:
		return false
	}
	r.s.Errorf("%s\n%s", message, r.s.Sentence(err))
	return true
}
