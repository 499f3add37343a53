package serve

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/host/procstat"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// ReasonAttemptUnknown is the reason of a refusal: the attempt does not run on this node.
const ReasonAttemptUnknown = "ATTEMPT_UNKNOWN"

// Errors of Host.Heartbeat.
var (
	ErrNoAttempt = errors.New("the attempt is not running on this node")
	ErrNotOwner  = errors.New("the job belongs to another user")
)

// progressService is the ProgressService: it hears the heartbeats of jobs on the node.
type progressService struct{ host Host }

// Heartbeat tells progress. The kernel says whose process calls.
func (s progressService) Heartbeat(ctx context.Context, req *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error) {
	cred, err := callerOf(ctx)
	if err != nil {
		return nil, err
	}
	sender := int(cred.Pid)
	if caller, err := procstat.Read(sender); err == nil && caller.Name == "muster" { // The command speaks for its parent.
		sender = caller.Parent
	}
	notice, err := s.host.Heartbeat(cred.Uid, sender, req)
	job := fmt.Sprintf("job %d", req.GetJobId())
	switch {
	case errors.Is(err, ErrNotOwner):
		return nil, rpc.Refuse(connect.CodePermissionDenied, ReasonNotOwner, job, job+" belongs to another user: only its own processes can report its progress")
	case errors.Is(err, ErrNoAttempt):
		return nil, rpc.Refuse(connect.CodeNotFound, ReasonAttemptUnknown, job, fmt.Sprintf(
			"attempt %d of %s is not running on this node; call from a task of the job, with its MUSTER_JOB_ID and MUSTER_ATTEMPT", req.GetAttempt(), job))
	case err != nil:
		return nil, fmt.Errorf("record a heartbeat of %s: %w", job, err)
	}
	return &nodev1.HeartbeatResponse{Notice: notice}, nil
}
