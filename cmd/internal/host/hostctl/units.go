package hostctl

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/ops/deploy/systemd"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// units runs the daemons under systemd.
type units struct{ host *Host }

func unitOf(d Daemon) string {
	if d == Controller {
		return hostlayout.ControllerUnit
	}
	return hostlayout.AgentUnit
}

func (u units) start(ctx context.Context, d Daemon) error {
	changed, err := systemd.Install("/", u.host.Bin)
	if err != nil {
		return err
	}
	if changed {
		if _, err := systemctl(ctx, "daemon-reload"); err != nil {
			return err
		}
	}
	if _, err := systemctl(ctx, "enable", "--now", unitOf(d)); err != nil {
		return u.host.Explain(ctx, d, fmt.Sprintf("did not start (%v)", err))
	}
	return nil
}

func (u units) stop(ctx context.Context, d Daemon) error {
	state, err := showProperty(ctx, d, "LoadState")
	if err != nil || state == "not-found" {
		return err
	}
	_, err = systemctl(ctx, "stop", unitOf(d))
	return err
}

func (u units) status(ctx context.Context, d Daemon) (Status, error) {
	text, err := showProperty(ctx, d, "MainPID")
	if err != nil {
		return Status{}, err
	}
	pid, err := strconv.Atoi(text)
	if err != nil {
		return Status{}, fmt.Errorf("systemctl reports the process id %q for %s", text, unitOf(d))
	}
	return Status{Running: pid != 0, PID: pid}, nil
}

func (u units) recentLog(ctx context.Context, d Daemon) string {
	// The identifier leaves out systemd's own lines. Matching the unit would miss the last lines of a process that exited at once.
	output, _ := exec.CommandContext(ctx, "journalctl", "--boot", "--identifier", d.Program(), "--lines", strconv.Itoa(recentLines),
		"--output", "cat", "--no-pager", "--quiet").Output() // the caller also names the command that shows the log
	return indentLastLines(string(output))
}

func (u units) logLocation(d Daemon) string { return "journalctl -u " + d.Program() }

func showProperty(ctx context.Context, d Daemon, name string) (string, error) {
	return systemctl(ctx, "show", "--value", "--property", name, unitOf(d))
}

func systemctl(ctx context.Context, args ...string) (string, error) {
	var complaint strings.Builder
	command := exec.CommandContext(ctx, "systemctl", append([]string{"--no-ask-password"}, args...)...)
	command.Stderr = &complaint
	output, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.Join(strings.Fields(complaint.String()), " "))
	}
	return strings.TrimSpace(string(output)), nil
}
