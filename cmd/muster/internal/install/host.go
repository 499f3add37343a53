package install

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/proto/notation"
)

const hostHelp = `Start, stop and check the daemons that "muster init" or "muster join" set up on this host. Under systemd the
commands use the units; otherwise the daemons run detached and log to /var/log/muster. Beside "muster host run",
only "status" works.

Without an argument a command applies to all of the host's daemons. Running jobs survive each of them.
For the cluster's list of hosts, see "muster hosts".`

// daemonState is a line of "muster host status".
type daemonState struct {
	Daemon  hostctl.Daemon `json:"daemon"`
	Running bool           `json:"running"`
	PID     int            `json:"pid"`
	Config  string         `json:"config"`
	Log     string         `json:"log"`
	// Trouble is why the daemon is not ready.
	Trouble hostctl.Trouble `json:"trouble,omitempty"`
}

// daemonAction changes one daemon.
type daemonAction func(*hostctl.Host, context.Context, hostctl.Daemon) error

// HostCommand is `muster host`.
func HostCommand(a *cli.App) *cobra.Command {
	return cli.Group("host", "Start, stop and check this host's daemons", hostHelp,
		daemonCommand(a, "start", "Start the daemons that do not run, and wait until their ports are open", (*hostctl.Host).Start),
		daemonCommand(a, "stop", "Stop the daemons; running jobs continue", (*hostctl.Host).Stop),
		daemonCommand(a, "restart", "Check the configuration, then restart the daemons with the installed programs", (*hostctl.Host).Restart),
		daemonCommand(a, "status", "Show whether the daemons run; exit with 1 if one does not, or is quarantined or stalled", nil),
		hostRunCommand(),
	)
}

// daemonCommand makes a command that applies action, if there is one, and then prints the daemons' state.
func daemonCommand(a *cli.App, verb, short string, action daemonAction) *cobra.Command {
	return &cobra.Command{
		Use: verb + " [controller|agent]", Short: short, ValidArgs: []string{string(hostctl.Controller), string(hostctl.Agent)},
		RunE: func(c *cobra.Command, args []string) error {
			host, err := hostctl.Open()
			if err != nil {
				return err
			}
			daemons, err := selectDaemons(host, args)
			if err != nil {
				return err
			}
			var failures []error
			for _, d := range daemons {
				if action != nil {
					failures = append(failures, action(host, c.Context(), d))
				}
			}
			if err := errors.Join(failures...); err != nil {
				return err
			}
			allRun, err := printDaemons(c.Context(), a, host, daemons, action == nil)
			if err == nil && !allRun && verb != "stop" {
				return &cli.ExitError{Code: cli.ExitFailed}
			}
			return err
		},
	}
}

func selectDaemons(host *hostctl.Host, args []string) ([]hostctl.Daemon, error) {
	var daemons []hostctl.Daemon
	for _, arg := range args {
		d := hostctl.Daemon(arg)
		if d != hostctl.Controller && d != hostctl.Agent {
			return nil, cli.Usagef("unknown daemon %q: use controller or agent", arg)
		}
		daemons = append(daemons, d)
	}
	configured := host.Configured()
	if len(configured) == 0 {
		return nil, host.ExplainMissingConfig(hostctl.Controller, hostctl.Agent)
	}
	for _, d := range daemons {
		if !slices.Contains(configured, d) {
			return nil, host.ExplainMissingConfig(d)
		}
	}
	if len(daemons) == 0 {
		return configured, nil
	}
	return daemons, nil
}

func printDaemons(ctx context.Context, a *cli.App, host *hostctl.Host, daemons []hostctl.Daemon, withTrouble bool) (allRun bool, _ error) {
	allRun = true
	var states []daemonState
	for _, d := range daemons {
		status, err := host.Status(ctx, d)
		if err != nil {
			return false, err
		}
		state := daemonState{Daemon: d, Running: status.Running, PID: status.PID, Config: host.ConfigPath(d), Log: host.LogLocation(d)}
		if config, err := host.ReadConfig(d); err == nil && withTrouble && d == hostctl.Controller {
			state.Trouble = hostctl.FindTrouble(ctx, config)
		} else if err == nil && withTrouble && hostctl.IsHung(ctx, config) {
			state.Trouble = hostctl.Hung
		}
		allRun = allRun && state.Running && !state.Trouble.IsQuarantine() && !state.Trouble.IsStall() && state.Trouble != hostctl.Hung
		states = append(states, state)
	}
	if a.JSON {
		return allRun, a.PrintValue(states)
	}
	for _, state := range states {
		condition := "stopped"
		if state.Running {
			condition = fmt.Sprintf("running, pid %d", state.PID)
		}
		if state.Trouble != "" {
			condition += "; not ready: " + notation.Printable(string(state.Trouble))
		}
		fmt.Fprintf(a.Out, "%s: %s; log: %s\n", state.Daemon, condition, state.Log)
	}
	return allRun, nil
}
