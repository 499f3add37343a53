package jobchange

import (
	"cmp"
	"context"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// defaultUmask keeps the files of a job that names no umask from being writable by every user.
const defaultUmask = 0o022

// jobUmask returns the umask of a submitted job. The field cannot tell 0 from unset, so 0 counts only when the request says so.
func jobUmask(job *apiv1.JobSubmission) uint32 {
	if job.ZeroUmask {
		return job.Spec.Umask
	}
	return cmp.Or(job.Spec.Umask, defaultUmask)
}

// stepUmask returns the umask of a new step: its own, or else its job's.
func (s *Service) stepUmask(ctx context.Context, request *apiv1.CreateStepRequest) (uint32, error) {
	if request.ZeroUmask || request.Spec.Umask != 0 {
		return request.Spec.Umask, nil
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return 0, err
	}
	return view.Job(request.JobId).GetSpec().GetUmask(), nil
}
