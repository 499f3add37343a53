package logincheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/ops/host/nss"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// DefaultTimeout covers a restart of the agent, and is far below sshd's LoginGraceTime.
	DefaultTimeout = 10 * time.Second
	// retryDelay is the pause between calls while the agent is away.
	retryDelay = 200 * time.Millisecond
)

// Directory looks up users and groups; nss.System is one.
type Directory interface {
	UserByName(name string) (nss.User, error)
	Account(uid uint32) (nss.Account, error)
	GroupName(gid uint32) (string, error)
}

// Policy says who is admitted.
type Policy struct {
	// Socket is the path of the local agent's socket.
	Socket string
	// AllowedGroups are names of groups whose members need no job.
	AllowedGroups []string
	// Timeout bounds the whole check.
	Timeout   time.Duration
	Directory Directory
}

// Check returns nil if the user may log in. The error's text is meant for that user.
func (p Policy) Check(ctx context.Context, name string) error {
	return p.unlessRoot(ctx, name, p.checkGroupsOrJobs)
}

// unlessRoot admits root, and leaves other users to decide. Both together have p.Timeout.
func (p Policy) unlessRoot(ctx context.Context, name string, decide func(context.Context, nss.User) error) error {
	if name == "root" { // Root gets in even if the name service hangs.
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	user, err := within(ctx, func() (nss.User, error) { return p.Directory.UserByName(name) })
	if err != nil {
		return fmt.Errorf("cannot look up the user %.64q: %w", name, rootCause(err))
	}
	if user.UID == 0 {
		return nil
	}
	return decide(ctx, user)
}

func (p Policy) checkGroupsOrJobs(ctx context.Context, user nss.User) error {
	// Either answer admits, so a slow directory does not keep out a job's owner, nor a dead agent an admin.
	verdicts := make(chan error, 2)
	go func() { verdicts <- p.checkGroups(ctx, user) }()
	go func() { verdicts <- p.checkJobs(ctx, user) }()
	first := <-verdicts
	if first == nil {
		return nil
	}
	second := <-verdicts
	if second == nil {
		return nil
	}
	if errors.Is(first, errNotMember) {
		return second
	}
	return first
}

var errNotMember = errors.New("the user is in no allowed group")

func (p Policy) checkGroups(ctx context.Context, user nss.User) error {
	if len(p.AllowedGroups) == 0 {
		return errNotMember
	}
	isMember, _ := within(ctx, func() (bool, error) { // A failed lookup admits nobody.
		account, err := p.Directory.Account(user.UID)
		return err == nil && slices.ContainsFunc(account.Groups, p.isAllowedGroup), nil
	})
	if !isMember {
		return errNotMember
	}
	return nil
}

func (p Policy) isAllowedGroup(gid uint32) bool {
	name, err := p.Directory.GroupName(gid)
	return err == nil && slices.Contains(p.AllowedGroups, name)
}

func (p Policy) agentClient() *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", p.Socket)
	}}}
}

func (p Policy) noAnswer() error {
	return fmt.Errorf("the node's agent did not answer at %s within %v; try again, or tell an administrator", p.Socket, p.Timeout)
}

func (p Policy) connectionDenied() error {
	return fmt.Errorf("cannot connect to the node's agent at %s: permission denied; ask an administrator to check the socket's mode, "+
		"and under SELinux to load the module muster_pam", p.Socket)
}

func (p Policy) checkJobs(ctx context.Context, user nss.User) error {
	client := p.agentClient()
	defer client.CloseIdleConnections()
	agent := nodev1connect.NewLoginServiceClient(connect.NewClient(connecthttp.NewTransport(client, "http://agent")))
	for {
		answer, err := agent.ListUserJobs(ctx, &nodev1.ListUserJobsRequest{Uid: user.UID})
		switch {
		case err == nil && len(answer.JobIds) > 0:
			return nil
		case err == nil:
			return fmt.Errorf("user %s has no job on node %s; get one with salloc or sbatch first", user.Name, answer.Node)
		case errors.Is(err, fs.ErrPermission):
			return p.connectionDenied()
		case connect.CodeOf(err) == connect.CodeUnimplemented:
			return errors.New("the node's agent is too old to list jobs for logins; ask an administrator to upgrade it")
		case errdetail.Of(err) != nil:
			return errors.New(errdetail.Sentence(err))
		}
		if !wake.Sleep(ctx, retryDelay) {
			return p.noAnswer()
		}
	}
}

// within abandons a lookup when ctx ends. The lookup ends by its own time limit, or with the process.
func within[T any](ctx context.Context, lookUp func() (T, error)) (T, error) {
	type outcome struct {
		value T
		err   error
	}
	done := make(chan outcome, 1)
	go func() {
		value, err := lookUp()
		done <- outcome{value, err}
	}()
	select {
	case o := <-done:
		return o.value, o.err
	case <-ctx.Done():
		var zero T
		return zero, nss.ErrUnavailable
	}
}

// rootCause drops the text of a lookup's error, which repeats the name unquoted.
func rootCause(err error) error {
	if errors.Is(err, nss.ErrNotFound) {
		return nss.ErrNotFound
	}
	return nss.ErrUnavailable
}
