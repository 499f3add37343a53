package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/node/lease/holder"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// witnessVerb is the first argument of a process that asks the other nodes in the place of the agent.
const witnessVerb = "witness"

const witnessUsage = `Usage: muster-agent witness --dir DIR [--for DURATION] [--fence-delay DURATION]

Ask this node's witnesses to extend the fencing deadline of its jobs. If enough agree, print the new deadline (nanoseconds
on the boot-time clock) and exit 0; otherwise exit 1.

Supervisors run this command when their agent stops extending the deadline. The agent's certificate and the addresses of
other nodes are read from DIR.

Options:
`

// runWitness is the whole process; it returns the exit code.
func runWitness(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	fs := flag.NewFlagSet("muster-agent witness", flag.ContinueOnError)
	dir := fs.String("dir", "", "data `directory` of the agent")
	limit := fs.Duration("for", 0, "give up after this `duration` (default: the fence window)")
	delay := fs.Duration("fence-delay", 0, "ask for a job that outlives the node's deadline by this `duration`")
	err := parseFlags(fs, args, witnessUsage, stdout)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err == nil && (*dir == "" || fs.NArg() > 0):
		err = errors.New("--dir is required, and only flags are accepted")
	}
	if err != nil {
		fmt.Fprintf(stderr, "muster-agent witness: %v\n", err)
		return 2
	}
	clustertime.Inherit(node.SocketIn(*dir))
	deadline, err := askAround(ctx, *dir, *limit, *delay)
	if err != nil {
		fmt.Fprintf(stderr, "muster-agent witness: %v\n", err)
		return 1
	}
	fmt.Fprintln(stdout, int64(deadline))
	return 0
}

// askAround returns the new deadline, or why there is none.
func askAround(ctx context.Context, dir string, limit, fenceDelay time.Duration) (time.Duration, error) {
	clock := func() time.Duration { return time.Duration(run.BootNow()) }
	data, err := os.ReadFile(filepath.Join(dir, peers.File))
	if err != nil {
		return 0, fmt.Errorf("the addresses of other nodes are not known yet: %w", err)
	}
	record := new(nodev1.WitnessRecord)
	if err := proto.Unmarshal(data, record); err != nil {
		return 0, fmt.Errorf("read the addresses of other nodes: %w", err)
	}
	identity, err := pki.Load(filepath.Join(dir, "tls"))
	if err != nil {
		return 0, err
	}
	window := time.Duration(record.GetFenceWindowMs()) * time.Millisecond
	if limit <= 0 {
		limit = window
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	witnesses := client.OpenWitnesses(identity.ClientTLS(rpc.RoleNode, ""))
	defer witnesses.Close()
	if fenceDelay > 0 {
		deadline, err := holder.AskWitnessesAfterDeadline(ctx, dir, witnesses)
		return deadline + fenceDelay, err
	}
	if len(record.GetWitnesses().GetWitnesses()) > 0 {
		return holder.AskWitnesses(ctx, dir, witnesses)
	}
	peers := client.OpenPeers(identity.ClientTLS(rpc.RoleNode, ""))
	defer peers.Close()
	deadline, ok := witness.GoOn(ctx, peers, record.GetBook(), window, clock)
	if !ok {
		return 0, fmt.Errorf("too few of %d nodes report that they also have no lease (more than %d must): this node may be replaced",
			record.GetBook().GetNodes(), record.GetBook().GetLimit())
	}
	return deadline, nil
}
