package hostctl

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/fspath"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// startTimeout is that of the controller's unit: loading a large state takes minutes.
	startTimeout = 15 * time.Minute
	// stopTimeout is how long a daemon has between SIGTERM and SIGKILL, as under systemd.
	stopTimeout = 90 * time.Second
	// pollInterval is the pause between two looks at a process or a lock.
	pollInterval = 20 * time.Millisecond
)

// launcher runs in the daemon's process before the daemon does. Because it writes the pid file itself, no daemon runs without
// one, whenever the command that starts it is killed. The umask is systemd's.
const launcher = `umask 022 && echo $$ >"$0" && exec "$@"`

// detached runs the daemons in sessions of their own.
type detached struct{ host *Host }

func (m detached) pidPath(d Daemon) string {
	return filepath.Join(m.host.Layout.RunDir(), string(d)+".pid")
}

func (m detached) logLocation(d Daemon) string {
	return filepath.Join(m.host.Layout.LogDir(), string(d)+".log")
}

func (m detached) recentLog(_ context.Context, d Daemon) string { return readLogTail(m.logLocation(d)) }

// status checks the command line, because a pid file outlives its process and the id may have been reused.
func (m detached) status(_ context.Context, d Daemon) (Status, error) {
	text, err := os.ReadFile(m.pidPath(d))
	if errors.Is(err, fs.ErrNotExist) {
		return Status{}, nil
	}
	if err != nil {
		return Status{}, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return Status{}, nil // the launcher has not written it yet, or the machine crashed
	}
	if !m.host.isDaemonProcess(pid, d) {
		return Status{}, nil
	}
	return Status{Running: true, PID: pid}, nil
}

// isDaemonProcess reports whether a process runs the daemon with this host's configuration file.
func (h *Host) isDaemonProcess(pid int, d Daemon) bool {
	commandLine, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty if the process is gone
	args := strings.Split(string(commandLine), "\x00")
	at := slices.Index(args, "--config")
	if at < 1 || at+1 == len(args) || filepath.Base(args[at-1]) != d.Program() {
		return false
	}
	configPath := h.ConfigPath(d)
	return args[at+1] == configPath || fspath.IsSame(args[at+1], configPath)
}

func (m detached) start(ctx context.Context, d Daemon) error {
	if _, err := makeSharedDirs(m.host.Layout.RunDir(), m.host.Layout.LogDir()); err != nil {
		return err
	}
	unlock, err := lockFile(ctx, filepath.Join(m.host.Layout.RunDir(), string(d)+".lock"))
	if err != nil {
		return err
	}
	defer unlock()
	if status, err := m.status(ctx, d); err != nil || status.Running {
		return err
	}
	notifications, err := net.ListenPacket("unixgram", "@muster-ready-"+rand.Text())
	if err != nil {
		return fmt.Errorf("listen for the readiness of %s: %w", d.Program(), err)
	}
	defer notifications.Close()
	log, err := openLog(m.logLocation(d))
	if err != nil {
		return err
	}
	defer log.Close()

	process := exec.Command("/bin/sh", "-c", launcher, m.pidPath(d), m.host.Program(d), "--config", m.host.ConfigPath(d))
	process.Dir = "/"
	process.Env = append(daemonEnvironment(), hostlayout.RootVariable+"="+m.host.Layout.Root, "NOTIFY_SOCKET="+notifications.LocalAddr().String())
	process.Stdout, process.Stderr = log, log
	process.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := process.Start(); err != nil {
		return fmt.Errorf("start %s: %w", d.Program(), err)
	}
	return m.awaitReady(ctx, d, process, notifications)
}

// daemonEnvironment leaves out what ties the caller's shell to a job or to another cluster.
func daemonEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "SLURM_") || strings.HasPrefix(variable, "MUSTER_AGENT_SOCKET=") ||
			strings.HasPrefix(variable, "MUSTER_RECOVERY_KEY=")
	})
}

func (m detached) awaitReady(ctx context.Context, d Daemon, process *exec.Cmd, notifications net.PacketConn) error {
	exited, ready := make(chan struct{}), make(chan struct{})
	go func() { // ends with the daemon, or with this command
		_ = process.Wait() // ProcessState has the outcome
		close(exited)
	}()
	go func() { // ends when the caller closes the socket
		message := make([]byte, 256)
		for {
			n, _, err := notifications.ReadFrom(message)
			if err != nil {
				return
			}
			if strings.Contains(string(message[:n]), "READY=1") {
				close(ready)
				return
			}
		}
	}()
	select {
	case <-ready:
		return nil
	case <-exited:
		return m.host.Explain(ctx, d, fmt.Sprintf("did not start (%v)", process.ProcessState))
	case <-time.After(startTimeout):
		return m.host.Explain(ctx, d, fmt.Sprintf("is not ready after %v", startTimeout))
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m detached) stop(ctx context.Context, d Daemon) error {
	status, err := m.status(ctx, d)
	if err != nil || !status.Running {
		return err
	}
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		if err := syscall.Kill(status.PID, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop %s (pid %d): %w; run this command as the user who started it", d.Program(), status.PID, err)
		}
		if awaitExit(ctx, status.PID) {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return fmt.Errorf("%s (pid %d) survived SIGKILL for %v: look for a hung disk or mount", d.Program(), status.PID, stopTimeout)
}

func awaitExit(ctx context.Context, pid int) bool {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for procstat.IsAlive(pid) {
		if !wake.Sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}
