package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// Unit is a part of a host that the testbed keeps running.
type Unit string

// The units. Controller and Agent are the daemons.
const (
	Power      Unit = "power"
	Controller Unit = "controller"
	Agent      Unit = "agent"
	fence      Unit = "fence"
)

// restartDelay is RestartSec of the systemd units.
const restartDelay = 2 * time.Second

// ErrNotRunning is returned for a daemon that has no process.
var ErrNotRunning = errors.New("the daemon is not running")

// Hold keeps a unit from being started again, until release is called. It does not stop the unit.
func (h *Host) Hold(unit Unit) (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holds[unit]++
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.holds[unit]--
	}
}

func (h *Host) isHeld(unit Unit) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holds[unit] > 0
}

// FindDaemon returns the id of a daemon's main process, in the sandbox's PID namespace.
func (h *Host) FindDaemon(daemon Unit) (int, error) {
	pids, err := h.cgroup.PIDs()
	if err != nil {
		return 0, err
	}
	for _, pid := range pids {
		commandLine, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty if the process is gone
		program, arguments, _ := strings.Cut(string(commandLine), "\x00")
		// The lease keeper is the same program, with a command instead of a flag.
		if filepath.Base(program) == "muster-"+string(daemon) && strings.HasPrefix(arguments, "--") {
			return pid, nil
		}
	}
	return 0, ErrNotRunning
}

// Signal sends a signal to a daemon's main process.
func (h *Host) Signal(daemon Unit, signal syscall.Signal) error {
	pid, err := h.FindDaemon(daemon)
	if err != nil {
		return err
	}
	err = syscall.Kill(pid, signal)
	if errors.Is(err, syscall.ESRCH) {
		return ErrNotRunning
	}
	return err
}

// keepRunning starts a unit whenever it is down and not held, until ctx ends.
func (h *Host) keepRunning(ctx context.Context, unit Unit) {
	for Sleep(ctx, restartDelay) {
		if unit == Power {
			h.bootIfOff()
		} else if err := h.startIfDown(ctx, unit); err != nil && ctx.Err() == nil {
			h.bed.Logf("could not start a daemon: %.400v", err) // expected on a full disk, or if the power is cut again
		}
	}
}

func (h *Host) bootIfOff() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isOn || h.holds[Power] > 0 {
		return
	}
	if err := h.boot(); err != nil {
		h.bed.t.Errorf("boot %s: %v", h.Name, err)
	}
}

func (h *Host) startIfDown(ctx context.Context, daemon Unit) error {
	h.mu.Lock()
	_, err := h.FindDaemon(daemon)
	isInstalled := h.byHand == nil || h.byHand.daemon == daemon
	if !h.isOn || !isInstalled || h.holds[daemon] > 0 || !errors.Is(err, ErrNotRunning) {
		h.mu.Unlock()
		return nil
	}
	h.bed.Logf("starting the %s of %s", daemon, h.Name)
	line := "muster host start " + string(daemon)
	if h.byHand != nil {
		line = fmt.Sprintf("setsid --fork %s/muster-%s %s >> %s 2>&1", h.byHand.programs, daemon, h.byHand.flags, h.logPath(daemon))
	}
	wait := h.startCommand(ctx, line)
	h.mu.Unlock()
	_, err = wait()
	return err
}

func (h *Host) logPath(daemon Unit) string {
	return filepath.Join(h.host.Layout.LogDir(), string(daemon)+".log")
}

// Sleep waits for a time, and reports whether ctx is still alive.
func Sleep(ctx context.Context, duration time.Duration) bool {
	return wake.Sleep(ctx, duration)
}
