package serve

import (
	"context"
	"os"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
)

// userJobLister is a Host that knows whose jobs run on it.
type userJobLister interface {
	UserJobs(uid uint32) []uint32
}

// registerLoginService answers the LoginService if the host can.
func registerLoginService(server *connect.Server, host Host, node string) {
	if jobs, ok := host.(userJobLister); ok {
		nodev1connect.RegisterLoginServiceHandler(server, loginService{jobs: jobs, node: node})
	}
}

type loginService struct {
	jobs userJobLister
	node string
}

// ListUserJobs returns a user's jobs on this node.
func (s loginService) ListUserJobs(ctx context.Context, req *nodev1.ListUserJobsRequest) (*nodev1.ListUserJobsResponse, error) {
	caller, ok := ctx.Value(credentialsKey{}).(*unix.Ucred)
	if !ok {
		return nil, rpc.Refuse(connect.CodeUnauthenticated, rpc.ReasonUnauthenticated, "", "could not get the caller's credentials from the kernel")
	}
	isPrivileged := caller.Uid == 0 || int(caller.Uid) == os.Geteuid()
	if !isPrivileged && caller.Uid != req.GetUid() {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, "", "only root may ask about the jobs of another user")
	}
	return &nodev1.ListUserJobsResponse{Node: s.node, JobIds: s.jobs.UserJobs(req.GetUid())}, nil
}
