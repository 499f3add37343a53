package personal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/cmd/internal/host/disaster"
	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/login"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// Attach runs a command that reaches the cluster of a run directory. Between allocations that is a read-only copy on this machine, which
// keeps no allocation from starting.
func Attach(ctx context.Context, path string, command []string) (exitCode int, err error) {
	if path, err = filepath.Abs(path); err != nil {
		return 0, err
	}
	dir := runDir(path)
	record, err := dir.readRecord()
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("%s is no run directory; `muster start` prints the path of its own", path)
	} else if err != nil {
		return 0, err
	}
	isLive := record.SlurmJob != ""
	if isLive {
		if isLive, err = hasProcesses(ctx, record.SlurmJob); err != nil {
			isLive = true // A host without Slurm can still try.
		}
	}
	if isLive && record.Controllers == nil {
		return 0, fmt.Errorf("the cluster is starting in the Slurm job %s; try again in a few seconds", record.SlurmJob)
	}
	if isLive {
		if err := checkReachable(ctx, dir, record); err != nil {
			return 0, err
		}
	}
	h, err := newLoginHost(dir)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, h.close()) }()
	if !isLive {
		if record.Controllers, err = h.startCopy(); err != nil {
			return 0, err
		}
	}
	api, err := h.logIn(ctx, record.Controllers)
	if err != nil {
		return 0, err
	}
	defer api.Close()
	if isLive {
		return h.runCommand(h.alive, command)
	}
	token, err := createReadOnlyToken(ctx, api)
	if err != nil {
		return 0, err
	}
	fmt.Fprintln(os.Stderr, "muster attach: no allocation runs; this is a read-only copy of the cluster")
	return h.runCommand(h.alive, command, login.TokenVariable+"="+token)
}

// checkReachable fails if no controller answers, as on a login host behind a firewall. It does not wait for a dead one.
func checkReachable(ctx context.Context, dir runDir, record runRecord) error {
	if err := startcheck.DialAny(ctx, record.Controllers); err != nil {
		return fmt.Errorf("this host cannot reach the controllers at %s: %w. Behind a firewall, use `srun --jobid=%s --overlap -N1 -n1 muster attach %s COMMAND`",
			strings.Join(record.Controllers, ", "), err, record.SlurmJob, dir)
	}
	return nil
}

func (h *host) startCopy() (addresses []string, _ error) {
	var controllers []controller
	for i := range controllerCount {
		c, err := planController(i, "127.0.0.1", &startcheck.Ports{})
		if err != nil {
			return nil, err
		}
		if err := os.CopyFS(filepath.Join(h.localDir, c.Name), os.DirFS(h.dir.path(c.Name))); err != nil {
			return nil, fmt.Errorf("copy the state of the cluster: %w", err)
		}
		controllers, addresses = append(controllers, c), append(addresses, c.API)
	}
	if _, err := disaster.RaiseAll(controllerDirs(h.localDir)); err != nil {
		return nil, err
	}
	for _, c := range controllers {
		if err := h.startController(c, h.localDir, h.localDir, addresses); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}

func createReadOnlyToken(ctx context.Context, api *client.Client) (string, error) {
	token, err := tokentext.New()
	if err != nil {
		return "", err
	}
	hash := tokentext.Hash(token)
	_, err = api.Tokens().CreateToken(ctx, &apiv1.CreateTokenRequest{RequestId: client.NewRequestID(), SecretSha256: hash[:], Role: apiv1.Role_ROLE_READ_ONLY})
	return token, err
}

// runCommand runs a user's command in the foreground, with further variables. The shell finds it in the cluster's PATH.
func (h *host) runCommand(ctx context.Context, words []string, variables ...string) (exitCode int, _ error) {
	command := h.command(ctx, "/bin/sh", append([]string{"-c", `exec "$@"`, "muster"}, words...)...)
	command.Stdin, command.Env = os.Stdin, append(command.Env, variables...)
	command.Cancel, command.WaitDelay = func() error { return command.Process.Signal(syscall.SIGHUP) }, stopTimeout
	err := command.Run()
	if exit, hasExited := errors.AsType[*exec.ExitError](err); hasExited && ctx.Err() == nil {
		if status := exit.Sys().(syscall.WaitStatus); status.Signaled() {
			return 128 + int(status.Signal()), nil
		}
		return exit.ExitCode(), nil
	}
	return 0, errors.Join(context.Cause(ctx), err)
}
