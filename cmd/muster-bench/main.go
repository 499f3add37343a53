package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/internal/job/noanswer"
	"github.com/muster-hpc/muster/cmd/muster-bench/bench"
	"github.com/muster-hpc/muster/cmd/muster-bench/request"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/version"
	"github.com/muster-hpc/muster/rpc/agentsocket"
)

// The exit codes are those of muster.
const (
	exitFailed   = 1
	exitUsage    = 2
	exitNoAnswer = 3
)

const usage = "`muster bench` runs this program; see `muster bench --help`."

func main() {
	// Neither call returns in the child process that it serves.
	store.Main()
	replica.CheckFilesMain()
	clustertime.Inherit(agentsocket.DefaultPath())
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	code := execute(ctx, os.Args[1:])
	stop()
	os.Exit(code)
}

// execute runs one command line and returns the exit code.
func execute(ctx context.Context, args []string) int {
	is := func(command string, operands int) bool { return len(args) == 1+operands && args[0] == command }
	var err error
	switch {
	case is(request.Command, 1):
		err = run(ctx, args[1])
	case is(bench.EmitCommand, 1):
		err = emit(args[1])
	case is(bench.HostAgentsCommand, 0):
		err = bench.HostAgents(ctx, os.Stdin, os.Stdout)
	case is("--version", 0):
		fmt.Println("muster-bench", version.Version)
	case is("--help", 0), is("-h", 0):
		fmt.Println(usage)
	default:
		fmt.Fprintln(os.Stderr, usage)
		return exitUsage
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "muster:", err)
	if noanswer.Is(err) {
		return exitNoAnswer
	}
	return exitFailed
}
