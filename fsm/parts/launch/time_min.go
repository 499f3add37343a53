package launch

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// withPlacedLimit returns the job, not stored yet, with the lowered time limit of a placement.
// It needs no check of the feature level: below level.NodeRequests, JobSpec.time_min_s is 0.
func withPlacedLimit(p *logv1.Place, job *apiv1.Job) (*apiv1.Job, *apiv1.ErrorDetail) {
	if p.TimeLimitS == 0 {
		return job, nil
	}
	isAllowed := job.Spec.TimeMinS != 0 && p.TimeLimitS >= job.Spec.TimeMinS && p.TimeLimitS <= job.Status.TimeLimitS
	if !isAllowed || p.PlacementNumber != 1 {
		return nil, txn.Refuse("PLACEMENT_UNASKED", txn.JobSubject(job.Id), "the time limit of job %d cannot be lowered to %s", job.Id, txn.FormatDuration(p.TimeLimitS))
	}
	lowered := state.CopyJob(job)
	lowered.Status = state.CopyJobStatus(job.Status)
	lowered.Status.TimeLimitS = p.TimeLimitS
	return lowered, nil
}
