package serve

import (
	"context"
	"errors"
	"net/http"
	"os"
	"strconv"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/node/internal/sessions"
	"github.com/muster-hpc/muster/ops/host/procstat"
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

// sessionRoute moves the caller's parent, which for pam_exec is sshd, into a job of the user. It answers 204, or a message for that
// user. After 503 another try may succeed.
const sessionRoute = "POST /sessions/{uid}"

// sessionAdopter is a Host that puts login sessions into jobs.
type sessionAdopter interface {
	AdoptSession(ctx context.Context, uid uint32, pid int) error
}

func sessionHandler(host sessionAdopter) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch err := adoptParent(host, r); {
		case err == nil:
			w.WriteHeader(http.StatusNoContent)
		case errors.Is(err, sessions.ErrNoContact):
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			http.Error(w, err.Error(), http.StatusForbidden)
		}
	}
}

func adoptParent(host sessionAdopter, r *http.Request) error {
	caller, err := callerOf(r.Context())
	if err != nil || caller.Uid != 0 {
		return errors.New("only root may put a session into a job")
	}
	uid, err := strconv.ParseUint(r.PathValue("uid"), 10, 32)
	if err != nil {
		return errors.New("the path must end with a numeric user id")
	}
	process, err := procstat.Read(int(caller.Pid))
	if err != nil || process.Parent <= 1 { // The parent of an orphan is init.
		return errors.New("the agent cannot find the process that opens the session; sshd must run in the agent's PID namespace")
	}
	return host.AdoptSession(r.Context(), uint32(uid), process.Parent)
}
