package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
)

// PublishOutputs adds to what a running job publishes. What does not fit into a log entry is stored before.
func (s jobService) PublishOutputs(ctx context.Context, request *apiv1.PublishOutputsRequest) (*apiv1.PublishOutputsResponse, error) {
	if _, refusal := fsm.MergeOutputs(nil, request.Json); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	if err := s.awaitAttemptAdoption(ctx, s.replica.View(), request.JobId, request.Attempt); err != nil {
		return nil, err
	}
	command, err := accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	ctx, cancel := deadline(ctx)
	defer cancel()
	op := &logv1.PublishOutputs{JobId: request.JobId, Attempt: request.Attempt, Json: request.Json}
	if len(op.Json) > maxPartBytes {
		blob := blobOf(op.Json)
		if err := s.putBlobs(ctx, command.Principal, []*logv1.BlobContent{blob}); err != nil {
			return nil, err
		}
		op.Json, op.JsonBlob = nil, blob.Sha256
	}
	command.Op = &logv1.Command_PublishOutputs{PublishOutputs: op}
	result, err := s.commit(ctx, command, false)
	if err != nil {
		return nil, err
	}
	return &apiv1.PublishOutputsResponse{Revision: result.Revision}, nil
}

// GetOutputs returns what a job published, to its user and to operators.
func (s jobService) GetOutputs(ctx context.Context, request *apiv1.GetOutputsRequest) (*apiv1.GetOutputsResponse, error) {
	view, err := s.view(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if err := awaitLostJobs(view, request.JobId); err != nil {
		return nil, err
	}
	if view, err = s.viewWithJobOrElement(ctx, view, request.JobId, request.ArrayIndex); err != nil {
		return nil, err
	}
	job := visibleJob(ctx, view, request.JobId)
	if request.ArrayIndex != nil {
		job = view.Element(request.JobId, *request.ArrayIndex)
	} else if job != nil && job.Status.ArrayJobId == job.Id {
		return nil, malformed("array_index", "job %d is an array, and each element publishes its own results: name one, for example %d_%d",
			job.Id, job.Id, state.Elements(job).First())
	}
	if job == nil || !viewerOf(ctx, view).Sees(job) {
		return nil, jobOrElementUnknown(request.JobId, request.ArrayIndex)
	}
	if refusal := fsm.CheckJobHost(view, rpc.PrincipalOf(ctx), job); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	if principal := rpc.PrincipalOf(ctx); !fsm.MayReadJobData(view, principal, job) {
		return nil, rpc.Refuse(connect.CodePermissionDenied, "PERMISSION_DENIED", fmt.Sprintf("job %d", job.Id), fmt.Sprintf(
			"%s may not see the outputs of job %d: it belongs to %s", rpc.Caller(principal), job.Id, job.Owner.GetUser()))
	}
	response := &apiv1.GetOutputsResponse{Info: s.info(view)}
	sha := job.Status.OutputsBlob
	for attempt := range view.Attempts(job.Id) { // The last one that published this: the job may run once more.
		if sha != "" && attempt.OutputsBlob == sha {
			response.Attempt = attempt.Number
		}
	}
	if !fsm.Ended(job.Status.State) && request.Unfinished {
		if attempt := view.Attempt(job.Id, job.Status.Attempt); attempt != nil && attempt.OutputsBlob != "" {
			sha, response.Attempt = attempt.OutputsBlob, attempt.Number
		}
	}
	blob, err := s.findBlob(ctx, view, sha)
	if err != nil {
		return nil, err
	}
	response.Json = blob.GetData()
	return response, nil
}
