package hostctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// Daemon is one of a host's long-running programs.
type Daemon string

// The daemons.
const (
	Controller Daemon = "controller"
	Agent      Daemon = "agent"
)

// Program returns the name of the daemon's executable.
func (d Daemon) Program() string { return "muster-" + string(d) }

// Host is the machine on which this process runs.
type Host struct {
	Layout hostlayout.Layout
	// Bin is the directory with the daemons' programs.
	Bin string
}

// Open returns the host that the environment selects, with the programs that lie beside the running one.
func Open() (*Host, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the directory of Muster's programs: %w", err)
	}
	return &Host{Layout: hostlayout.FromEnvironment(), Bin: filepath.Dir(self)}, nil
}

// ConfigPath returns the path of a daemon's configuration file.
func (h *Host) ConfigPath(d Daemon) string {
	if d == Controller {
		return h.Layout.ControllerConfig()
	}
	return h.Layout.AgentConfig()
}

// Program returns the path of a daemon's executable.
func (h *Host) Program(d Daemon) string { return filepath.Join(h.Bin, d.Program()) }

// IsConfigured reports whether a daemon has a configuration file.
func (h *Host) IsConfigured(d Daemon) bool {
	_, err := os.Stat(h.ConfigPath(d))
	return !errors.Is(err, fs.ErrNotExist)
}

// Configured returns the daemons that have a configuration file, in the order in which they start.
func (h *Host) Configured() []Daemon {
	return slices.DeleteFunc([]Daemon{Controller, Agent}, func(d Daemon) bool { return !h.IsConfigured(d) })
}

// Status says whether a daemon runs.
type Status struct {
	Running bool
	// PID is 0 unless the daemon runs.
	PID int
}

// manager runs daemons: systemd, `muster host run`, or this package itself.
type manager interface {
	// start returns when the daemon is ready. It does nothing to a running one.
	start(ctx context.Context, d Daemon) error
	stop(ctx context.Context, d Daemon) error
	status(ctx context.Context, d Daemon) (Status, error)
	// recentLog returns the last lines that the daemon's latest run logged.
	recentLog(ctx context.Context, d Daemon) string
	// logLocation is a file, or a command that shows the log.
	logLocation(d Daemon) string
}

// UsesSystemd reports whether the daemons run as systemd units. The check is that of sd_booted(3).
func (h *Host) UsesSystemd() bool {
	_, err := os.Stat("/run/systemd/system")
	return h.Layout.SystemWide() && err == nil
}

func (h *Host) manager() manager {
	if h.runsInForeground() {
		return foreground{h}
	}
	if h.UsesSystemd() {
		return units{h}
	}
	return detached{h}
}

// Start starts a daemon unless it runs, and returns when its ports are open. Under systemd it also enables the unit. If the
// daemon fails, the error ends with the daemon's own message.
func (h *Host) Start(ctx context.Context, d Daemon) error {
	if err := h.CheckConfigFile(ctx, d); err != nil {
		return err
	}
	return h.manager().start(ctx, d)
}

// Stop stops a daemon and returns when it has exited. Jobs keep running.
func (h *Host) Stop(ctx context.Context, d Daemon) error { return h.manager().stop(ctx, d) }

// Restart is Stop and Start. It leaves the daemon running if the installed program could not start with the configuration file.
func (h *Host) Restart(ctx context.Context, d Daemon) error {
	if err := h.checkRestart(ctx, d); err != nil {
		return err
	}
	if err := h.Stop(ctx, d); err != nil {
		return err
	}
	return h.manager().start(ctx, d)
}

// Status reports whether a daemon runs.
func (h *Host) Status(ctx context.Context, d Daemon) (Status, error) {
	return h.manager().status(ctx, d)
}

// LogLocation returns the daemon's log file, or the command that shows its journal.
func (h *Host) LogLocation(d Daemon) string { return h.manager().logLocation(d) }

// Explain returns an error that says what happened to a daemon, followed by the end of its log.
func (h *Host) Explain(ctx context.Context, d Daemon, what string) error {
	recent := h.manager().recentLog(context.WithoutCancel(ctx), d)
	if recent == "" {
		return fmt.Errorf("%s %s; its log (%s) is empty", d.Program(), what, h.LogLocation(d))
	}
	return fmt.Errorf("%s %s; its log (%s) ends with:\n%s", d.Program(), what, h.LogLocation(d), recent)
}
