package serve

import (
	"context"
	"os"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// userJobLister is a Host that knows whose jobs run on it.
type userJobLister interface {
	UserJobs(uid uint32) []uint32
}

type loginService struct {
	jobs userJobLister
	node string
}

// ListUserJobs returns a user's jobs on this node.
func (s loginService) ListUserJobs(ctx context.Context, req *nodev1.ListUserJobsRequest) (*nodev1.ListUserJobsResponse, error) {
	caller, err := callerOf(ctx)
	if err != nil {
		return nil, err
	}
	isPrivileged := caller.Uid == 0 || int(caller.Uid) == os.Geteuid()
	if !isPrivileged && caller.Uid != req.GetUid() {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, "", "only root may ask about the jobs of another user")
	}
	return &nodev1.ListUserJobsResponse{Node: s.node, JobIds: s.jobs.UserJobs(req.GetUid())}, nil
}
