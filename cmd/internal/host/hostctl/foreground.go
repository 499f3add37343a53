package hostctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/procstat"
)

// foreground stands for `muster host run`, whose children the daemons are. The exit of one ends the container, so no other
// command may start or stop them.
type foreground struct{ host *Host }

func (h *Host) foregroundLockPath() string {
	return filepath.Join(h.Layout.RunDir(), "foreground.lock")
}

// LockForeground tells other commands that this process runs the daemons, until unlock is called or the process ends.
func (h *Host) LockForeground() (unlock func(), _ error) {
	file, err := os.OpenFile(h.foregroundLockPath(), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		_ = file.Close()
		return nil, fmt.Errorf("another `muster host run` has this host (lock %s: %w): stop it first", file.Name(), err)
	}
	return func() { _ = file.Close() }, nil
}

// runsInForeground tests the lock without taking it.
func (h *Host) runsInForeground() bool {
	file, err := os.Open(h.foregroundLockPath())
	if err != nil {
		return false
	}
	defer file.Close()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	err = unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock)
	return err == nil && lock.Type != unix.F_UNLCK
}

func (m foreground) start(_ context.Context, d Daemon) error { return m.refuse(d) }

func (m foreground) stop(_ context.Context, d Daemon) error { return m.refuse(d) }

func (m foreground) refuse(d Daemon) error {
	remedy := "stop or restart the container instead"
	if d == Controller {
		remedy += "; for a recovery or restore, restart it with --maintenance (the Helm value controller.maintenance)"
	}
	return fmt.Errorf("the %s belongs to `muster host run`, and cannot be started or stopped by itself: %s", d, remedy)
}

// status searches the processes, because a pid file would be wrong outside the container's PID namespace.
func (m foreground) status(_ context.Context, d Daemon) (Status, error) {
	processes, err := procstat.All()
	if err != nil {
		return Status{}, err
	}
	for _, process := range processes {
		if m.host.isDaemonProcess(process.PID, d) {
			return Status{Running: true, PID: process.PID}, nil
		}
	}
	return Status{}, nil
}

func (foreground) recentLog(context.Context, Daemon) string { return "" }

func (foreground) logLocation(Daemon) string { return "the standard error of `muster host run`" }
