package server

import (
	"context"
	"fmt"
	"path"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
	"github.com/muster-hpc/muster/rpc/server/internal/restoregate"
)

// checkpointService is apiv1connect.CheckpointServiceHandler.
type checkpointService struct{ *Server }

// ListCheckpoints returns the ledger of a job to its owner and to operators: paths say what people work on.
func (s checkpointService) ListCheckpoints(ctx context.Context, request *apiv1.ListCheckpointsRequest) (*apiv1.ListCheckpointsResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if err := restoregate.CheckLostJobs(view, request.JobId); err != nil {
		return nil, err
	}
	if view, err = s.archived.ViewWithJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	job := jobview.VisibleJob(ctx, view, request.JobId)
	if job == nil {
		return nil, jobview.JobUnknown(request.JobId)
	}
	if refusal := access.CheckJobHost(view, rpc.PrincipalOf(ctx), job); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	if principal := rpc.PrincipalOf(ctx); !access.MayReadJobData(view, principal, job) {
		return nil, rpc.Refuse(connect.CodePermissionDenied, "PERMISSION_DENIED", fmt.Sprintf("job %d", job.Id), fmt.Sprintf(
			"%s may not see the checkpoints of job %d: it belongs to %s", rpc.Caller(principal), job.Id, job.Owner.GetUser()))
	}
	ledger := ledger.AttributedLedger(view, job)
	for i, isRegressed := range checkpoint.Regressed(ledger) {
		if ledger[i].Regressed != isRegressed {
			ledger[i] = proto.CloneOf(ledger[i])
			ledger[i].Regressed = isRegressed
		}
	}
	response := &apiv1.ListCheckpointsResponse{Checkpoints: ledger, Info: s.core.ReadInfo(view)}
	stored := view.Ledger(job.Id) // origins that are not stored do not change what Apply chooses
	if best := checkpoint.Candidates(stored, job.Spec.GetCheckpoint()); len(best) > 0 {
		response.Resume = ledger[slices.Index(stored, best[0])]
	}
	response.Local, response.LocalSkipMessage = progress.LocalCheckpointOf(view, job)
	return response, nil
}

// CommitCheckpoint enters a checkpoint of which the training code says that it is complete.
func (s checkpointService) CommitCheckpoint(ctx context.Context, request *apiv1.CommitCheckpointRequest) (*apiv1.CommitCheckpointResponse, error) {
	entry := request.Checkpoint
	switch {
	case entry == nil:
		return nil, intake.Malformed("checkpoint", "the request has no checkpoint")
	case path.Clean(entry.Path) != entry.Path: // one entry for each path: it must have one spelling
		return nil, intake.Malformed("checkpoint.path", "the path %q is not canonical; use %q", entry.Path, path.Clean(entry.Path))
	}
	if err := s.gate.CheckAttempt(ctx, s.replica.View(), entry.JobId, entry.GetFence().GetAttempt()); err != nil {
		return nil, err
	}
	job := s.replica.View().Job(entry.JobId)
	if job != nil && job.Owner.GetUid() == rpc.PrincipalOf(ctx).Uid && checkpoint.IsDeclared(job, entry.Path) {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "CHECKPOINT_INVALID", "checkpoint "+entry.Path, fmt.Sprintf(
			"%s is, or contains, a --checkpoint-dir of job %d and cannot be a checkpoint itself: save into a directory or file below it, and name that",
			entry.Path, job.Id))
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	entry = intake.BareCheckpoint(entry)
	command.Op = &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: entry, Final: request.Final}}
	stored, revision, err := s.enter(ctx, command, entry.JobId, entry.Path)
	if err != nil {
		return nil, err
	}
	return &apiv1.CommitCheckpointResponse{Checkpoint: stored, Revision: revision}, nil
}

// UpdateCheckpoint pins an entry, or takes it out of the choice.
func (s checkpointService) UpdateCheckpoint(ctx context.Context, request *apiv1.UpdateCheckpointRequest) (*apiv1.UpdateCheckpointResponse, error) {
	if request.Change == nil {
		return nil, intake.Malformed("change", "the request specifies no change to the checkpoint")
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if err := restoregate.CheckLostJobs(s.replica.View(), request.JobId); err != nil {
		return nil, err
	}
	if err := s.changes.RecallJob(ctx, request.JobId); err != nil {
		return nil, err
	}
	command.Op = &logv1.Command_UpdateCheckpoint{UpdateCheckpoint: &logv1.UpdateCheckpoint{Request: intake.WithoutRequestID(request)}}
	entry, revision, err := s.enter(ctx, command, request.JobId, request.Path)
	if err != nil {
		return nil, err
	}
	return &apiv1.UpdateCheckpointResponse{Checkpoint: entry, Revision: revision}, nil
}

// enter proposes a change of a ledger and returns the entry as it is afterwards; nil if it was forgotten meanwhile.
func (s *Server) enter(ctx context.Context, command *logv1.Command, job uint32, path string) (*apiv1.Checkpoint, *apiv1.Revision, error) {
	ctx, cancel := core.WithDeadline(ctx)
	defer cancel()
	result, err := s.core.Commit(ctx, command, false)
	if err != nil {
		return nil, nil, err
	}
	view, err := s.core.ViewAt(ctx, result.Revision)
	if err != nil {
		return nil, nil, err
	}
	ledger := view.Ledger(job)
	if i := slices.IndexFunc(ledger, func(c *apiv1.Checkpoint) bool { return c.Path == path }); i >= 0 {
		return ledger[i], result.Revision, nil
	}
	return nil, result.Revision, nil
}
