package readiness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/inside"
	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/internal/sockets"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// maxHeaderBytes bounds what the agent reads of a server's answer.
const maxHeaderBytes = 64 << 10

// check runs the probe once, and returns why the replica is not ready.
func (r *replica) check(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	switch {
	case r.probe.GetCommand() != "":
		err = r.runCommand(ctx)
	case r.probe.GetHttpPath() != "":
		err = r.get(ctx)
	default:
		var conn net.Conn
		if conn, err = r.dial(ctx); err == nil {
			_ = conn.Close() // Nothing was sent.
		}
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("no answer within %v", probeTimeout)
	}
	return err
}

func (r *replica) address() string { return net.JoinHostPort(r.prober.cfg.Host, fmt.Sprint(r.port)) }

func (r *replica) dial(ctx context.Context) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", r.address())
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil, fmt.Errorf("nothing listens on %s; the server must listen on $MUSTER_PORT, and not only on localhost", r.address())
	}
	if err != nil {
		return nil, err
	}
	uid := r.order.GetJob().GetOwner().GetUid()
	if os.Geteuid() != 0 { // All tasks then run as the agent's user.
		uid = uint32(os.Geteuid())
	}
	listeners, _ := sockets.Listeners() // A kernel that does not tell must not keep every replica unready.
	if isTakenFrom(uid, netip.MustParseAddrPort(conn.RemoteAddr().String()), listeners) {
		return nil, errors.Join(fmt.Errorf("another user's process listens on %s", r.address()), conn.Close())
	}
	return conn, nil
}

// isTakenFrom reports whether another user listens at an address. Root may forward the port for a container engine.
func isTakenFrom(uid uint32, address netip.AddrPort, listeners map[uint64]sockets.Socket) bool {
	for _, s := range listeners {
		isThere := s.Local.Port() == address.Port() && (s.Local.Addr().IsUnspecified() || s.Local.Addr() == address.Addr())
		if isThere && s.UID != uid && s.UID != 0 {
			return true
		}
	}
	return false
}

// get uses a transport without a client, which follows no redirect.
func (r *replica) get(ctx context.Context) error {
	path := "/" + strings.TrimPrefix(r.probe.GetHttpPath(), "/")
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.address()+path, nil)
	if err != nil {
		return err
	}
	conn, err := r.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	transport := &http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaderBytes,
	}
	response, err := transport.RoundTrip(request)
	if err != nil { // The error may quote the server.
		return fmt.Errorf("GET %s got no HTTP answer", path)
	}
	defer response.Body.Close()
	// A server whose answer is cut off prints a traceback.
	_, _ = io.CopyN(io.Discard, response.Body, maxHeaderBytes)
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("GET %s was answered with status %d", path, response.StatusCode)
	}
	return nil
}

// inDirectory runs the command in $1 from the directory in $0, if the task's mounts have that.
const inDirectory = `cd "$0" 2>/dev/null; exec /bin/sh -c "$1"`

func (r *replica) runCommand(ctx context.Context) error {
	pid, isRunning := r.findTask()
	if !isRunning {
		return errors.New("no task runs on its first node")
	}
	plan, err := run.ReadPlan(r.dir)
	if err != nil {
		return err
	}
	command := inside.Command{
		PID: pid, User: rights.User{UID: plan.Uid, GID: plan.Gid, Groups: plan.Groups}, Stdout: io.Discard,
		Args: []string{"/bin/sh", "-c", inDirectory, plan.WorkDir, r.probe.GetCommand()},
	}
	command.Env = slices.Concat(r.listLateVariables(), plan.Tasks[0].Env)
	if command.IsInContainer() { // The image has variables of its own, such as PATH.
		command.Env = append(command.Env, environ.Split([]byte(procowner.ReadFile(pid, "environ")))...)
	}
	// With the step's cookie, it would count as one of the step's processes.
	command.Env = slices.DeleteFunc(command.Env, func(variable string) bool { return strings.HasPrefix(variable, run.CookieVariable+"=") })
	if r.prober.cfg.Attach != nil {
		command.Attach = r.attach
	}
	err = command.Run(ctx)
	if exit, hasExited := errors.AsType[*exec.ExitError](err); hasExited {
		return fmt.Errorf("the command ended with %v", exit)
	}
	return err
}

func (r *replica) listLateVariables() []string {
	for _, step := range r.order.GetSteps() {
		if step.GetStep().GetId() == r.step {
			return environ.Late(r.order, step)
		}
	}
	return nil
}

func (r *replica) findTask() (pid int, isRunning bool) {
	for _, step := range r.prober.cfg.Steps(r.order.GetJob().GetId(), &r.step) {
		tasks := step.State.GetTasks()
		if i := slices.IndexFunc(tasks, func(t *supervisorv1.TaskState) bool { return t.Pid != 0 && !t.Ended }); i >= 0 {
			return int(tasks[i].Pid), true
		}
	}
	return 0, false
}

func (r *replica) attach(pid int) error {
	r.prober.attaching.Lock()
	defer r.prober.attaching.Unlock()
	return r.prober.cfg.Attach(r.order, pid)
}
