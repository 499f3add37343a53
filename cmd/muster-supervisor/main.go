// Muster-supervisor owns the processes of one step on one node. The agent starts it; everything it needs is in the
// step's directory, and what it has to say goes to its standard error, the directory's log.
//
//	muster-supervisor DIR
//
// An agent also starts some ahead, which wait for their directory at a socket; they have the room for it as their argument,
// and end when the agent does. After its step such a supervisor waits for another.
//
// With the arguments "watch DIR" it is the watchdog of a busy node, which starts a lease keeper while the agent is away (package standby).
//
// It leaves with 0 when the step's result is on disk and it was dismissed or nobody came, 2 if it was called wrongly,
// and 1 if it could not do its work.
package main

import (
	"fmt"
	"log/slog"
	"os"
	"runtime"

	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/node/run/supervise"
	"github.com/muster-hpc/muster/ops/host/sysmon"
)

// init keeps main on the process's first thread, the only one that certainly lives as long as the process.
func init() { runtime.LockOSThread() }

func main() {
	if len(os.Args) == 3 && os.Args[1] == standby.WatchVerb {
		log := slog.New(slog.NewTextHandler(os.Stderr, nil))
		if err := standby.Watch(os.Args[2], log); err != nil {
			log.Error("the watchdog gives up", "error", err)
			os.Exit(1)
		}
		return
	}
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: muster-supervisor DIR\nIt is started by muster-agent, which writes DIR/plan first.")
		os.Exit(2)
	}
	sysmon.Relax()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	config, dir := supervise.Config{Log: log, Times: supervise.DefaultTimes}, os.Args[1]
	if supervise.IsIdle(dir) {
		if err := supervise.Serve(os.Args, config); err != nil {
			log.Error("the supervisor gives up", "error", err)
			os.Exit(1)
		}
		return
	}
	if err := supervise.Run(dir, config); err != nil {
		log.Error("the supervisor gives up", "dir", dir, "error", err)
		os.Exit(1)
	}
}
