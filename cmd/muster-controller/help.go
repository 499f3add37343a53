package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
)

// errUsage marks a command line that the flag package rejected. It makes the program exit with code 2.
var errUsage = errors.New("usage error")

const commandList = `Commands:
  rejoin    Move damaged state aside and rejoin the cluster as a new member
  verify    Check the data directory of a stopped controller
  version   Print the version
  help      Show help for a command
`

// helpPages has the help of each command. The empty name stands for running a controller.
var helpPages = map[string]string{
	"": `Usage: muster-controller --dir DIR --name NAME --listen HOST:PORT --raft HOST:PORT [options]
       muster-controller COMMAND [options]

Run a controller, Muster's counterpart of slurmctld. The controllers replicate the cluster state with Raft and serve the API;
the leader schedules jobs. Start the first controller with --bootstrap and the others with --join. On SIGTERM a controller
transfers leadership and exits. See docs/operator/controllers.md.

` + commandList,
	"rejoin": `Usage: muster-controller rejoin --dir DIR
       muster-controller rejoin --dir DIR --name NAME --listen HOST:PORT --raft HOST:PORT --join HOST:PORT[,…] [options]

Rebuild a stopped controller whose state is damaged or has diverged. Its Raft log, snapshots and member id are moved to
DIR/damaged-TIME; its certificates are kept. With only --dir, the command then exits. With --name and --join, it starts the
controller, which joins as a learner and copies the state from the other controllers.
`,
	"verify": `Usage: muster-controller verify --dir DIR

Check the data directory of a stopped controller: checksums, missing files, and whether the Raft log, the snapshots and the
member id are consistent. If a file is damaged, print its name and the remedy, and exit with code 1.
`,
	"version": `Usage: muster-controller version

Print the version.
`,
	"help": `Usage: muster-controller help [COMMAND]

Show help for muster-controller or one of its commands.
`,
}

// printHelp writes the help page of a command, with the flags that apply to it.
func printHelp(w io.Writer, command string, flags *flag.FlagSet) {
	fmt.Fprint(w, helpPages[command])
	if command == "" || command == "rejoin" {
		fmt.Fprint(w, "\nOptions:\n")
		flags.SetOutput(w)
		flags.PrintDefaults()
	}
}

// helpTopic returns the command that the arguments of "help" name; empty for the program itself.
func helpTopic(args []string) string {
	if len(args) == 0 || isHelpFlag(args[0]) {
		return ""
	}
	return args[0]
}

func isHelpFlag(arg string) bool { return arg == "-h" || arg == "-help" || arg == "--help" }
