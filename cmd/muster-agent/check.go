package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

// checkVerb is the first argument of the command that "muster host restart" runs before it stops the agent.
const checkVerb = "check"

const checkUsage = `Usage: muster-agent check [--config FILE] [options]

Check that an agent with these options can start on this machine. It opens no port, so it can run beside the agent.
`

// runCheck is the whole process; it returns the exit code.
func runCheck(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if asksForHelp(args) {
		fmt.Fprint(stdout, checkUsage)
		return 0
	}
	opts, err := parse(args, io.Discard)
	for i := 0; err == nil && i < len(opts.nodes); i++ {
		err = opts.file.Locate(opts.nodes[i].checkMachine(ctx))
	}
	if err != nil {
		fmt.Fprintf(stderr, "muster-agent: %v\n", err)
		return 2
	}
	return 0
}

// checkMachine takes the steps of a start that compare the options with the machine.
func (d *declared) checkMachine(ctx context.Context) error {
	dir, err := d.absDir()
	if err != nil {
		return err
	}
	if _, err := pki.Open(filepath.Join(dir, "tls"), d.Name, rpc.RoleNode); err != nil {
		return err
	}
	if err := checkSocketPath(d.Socket); err != nil || d.Login {
		return err
	}
	reachable, err := d.findReachableAddress(ctx, dir)
	if err != nil {
		return err
	}
	spec, _, err := d.spec(reachable)
	if err != nil {
		return err
	}
	return d.devices(spec, nil)
}
