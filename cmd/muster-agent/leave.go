package main

import (
	"errors"
	"flag"
	"fmt"
	"io"

	"github.com/muster-hpc/muster/node"
)

// leaveVerb is the first argument of the command that unties a node from its cluster.
const leaveVerb = "leave"

const leaveUsage = `Usage: muster-agent leave --dir DIR

Remove the node's cluster membership, so that it can join another cluster. Stop the agent first; no job may be running on
the node. The job records and spooled output of the old cluster are deleted. Certificates are kept.

Options:
`

// runLeave is the whole process; it returns the exit code.
func runLeave(args []string, stdout, stderr io.Writer) int {
	fs := flag.NewFlagSet("muster-agent leave", flag.ContinueOnError)
	dir := fs.String("dir", "", "data `directory` of the agent")
	err := parseFlags(fs, args, leaveUsage, stdout)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err == nil && (*dir == "" || fs.NArg() > 0):
		err = errors.New("give --dir and no other argument")
	}
	if err != nil {
		fmt.Fprintf(stderr, "muster-agent leave: %v\n", err)
		return 2
	}
	if err := node.Leave(*dir); err != nil {
		fmt.Fprintf(stderr, "muster-agent leave: %v\n", err)
		return 1
	}
	fmt.Fprintln(stdout, "the node has left its cluster; on its next start the agent joins the cluster in --controllers")
	return 0
}
