package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
)

const commandList = `Commands:
  check       Check that the agent can start on this machine with the given options
  config      Print a commented configuration file with the given options
  containers  Print whether the node can run containers
  leave       Remove the node's cluster membership, so that it can join another cluster
  witness     Ask other nodes whether the control plane is down (run by supervisors)
  keeper      Renew the node's lease while the agent is down (started automatically)
  version     Print the version
  help        Show help for a command
`

const usage = `Usage: muster-agent --config FILE [options]
       muster-agent --dir DIR --name NAME --listen HOST:PORT --controllers A,B,C [options]
       muster-agent --dir DIR --name NAME --login --controllers A,B,C [options]
       muster-agent --nodes FILE.json [--supervisor PATH]
       muster-agent COMMAND [options]

Run the node agent, Muster's counterpart of slurmd. It joins the cluster, launches the jobs placed on this node and
authenticates local users. Running jobs survive a restart of the agent. See docs/operator/nodes.md.

` + commandList + `
Options:
`

const keeperUsage = `Usage: muster-agent keeper --dir DIR

Renew the node's lease while the agent is down, so that running jobs continue. The node's watchdog starts this command
automatically; do not run it yourself.
`

const versionUsage = `Usage: muster-agent version

Print the version.
`

// parseFlags parses args. If they ask for help, it writes usage and the flags to help and returns flag.ErrHelp.
func parseFlags(flags *flag.FlagSet, args []string, usage string, help io.Writer) error {
	flags.SetOutput(io.Discard)
	err := flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprint(help, usage)
		daemonconfig.PrintFlags(help, flags)
		return err
	}
	if err != nil {
		return fmt.Errorf("%w: see `%s --help`", err, flags.Name())
	}
	return nil
}

// asksForHelp reports whether the arguments of a command that has no flags are a request for its help.
func asksForHelp(args []string) bool {
	return errors.Is(parseFlags(flag.NewFlagSet("", flag.ContinueOnError), args, "", io.Discard), flag.ErrHelp)
}

// splitCommand separates the command from its arguments. The command is empty if args start with a flag.
// "help COMMAND" becomes "COMMAND --help".
func splitCommand(args []string) (command string, rest []string) {
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return "", args
	}
	if args[0] != "help" {
		return args[0], args[1:]
	}
	command, _ = splitCommand(args[1:])
	return command, []string{"--help"}
}
