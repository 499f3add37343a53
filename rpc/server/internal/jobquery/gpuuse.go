package jobquery

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/gpuuse"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// maxGPUReads and maxGPUReadsPerUser bound the calls that ask agents at one time. Each asks a page of agents at once.
const (
	maxGPUReads        = 32
	maxGPUReadsPerUser = 8
)

// gpuUseService is queryv1connect.GpuUseServiceHandler.
type gpuUseService struct {
	*Service
	agents     gpuuse.Agents
	agentReads *rpc.Slots
}

// GetJobGpuUse returns the agents' latest samples of a running job's GPUs.
func (s gpuUseService) GetJobGpuUse(ctx context.Context, request *queryv1.GetJobGpuUseRequest) (*queryv1.GetJobGpuUseResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if view, err = s.archived.ViewWithJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	job := jobview.VisibleJob(ctx, view, request.JobId)
	if job == nil {
		return nil, jobview.JobUnknown(request.JobId)
	}
	if !access.MayReadJobData(view, rpc.PrincipalOf(ctx), job) {
		return nil, rpc.Refuse(connect.CodePermissionDenied, "NOT_OWNER", fmt.Sprintf("job %d", job.Id),
			fmt.Sprintf("job %d belongs to %s: only its owner and operators may see its GPU use", job.Id, job.Owner.GetUser()))
	}
	// After the attempt's end, the samples would be those of the next job on these GPUs.
	attempt := view.Attempt(job.Id, job.Status.Attempt)
	if attempt.GetState() != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return &queryv1.GetJobGpuUseResponse{}, nil
	}
	if s.agents == nil {
		return nil, connect.NewError(connect.CodeUnimplemented, "this controller does not call agents; read the agents' metrics instead")
	}
	release, err := s.agentReads.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	return gpuuse.Read(ctx, s.agents, view.Node, attempt.Placement, request.Offset), nil
}
