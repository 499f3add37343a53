// Command muster-controller is one member of the control plane: it keeps the replicated state, answers users, agents and
// the other controllers on one port, and schedules while it leads.
//
//	muster-controller --config FILE
//	muster-controller --dir DIR --name NAME --listen HOST:PORT --raft HOST:PORT [--bootstrap CONFIG.json] [--join HOST:PORT[,…]]
//	muster-controller rejoin --dir DIR [… --join HOST:PORT[,…]]    sets damaged state aside and comes back as a learner
//	muster-controller verify --dir DIR                             checks all files of a controller that does not run
//	muster-controller skip --dir DIR --index N                     drops the log entry at which every controller stops
//	muster-controller raise-level --dir DIR [--others ENDS]        raises the state of an older release so that this one runs it
//	muster-controller version
//
// DIR/tls holds ca.pem, cert.pem and key.pem; the certificate's name is NAME and its role muster-controller. When it
// serves it prints one line, "ready …", to stdout. TERM and INT make it hand over leadership and leave.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
	"github.com/muster-hpc/muster/cmd/internal/daemon/gctune"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/sysmon"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/version"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func main() {
	replica.CheckFilesMain()
	sysmon.Relax()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	var tuner sync.WaitGroup
	tuner.Go(func() { gctune.Run(ctx) })
	err := command(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	tuner.Wait()
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, "muster-controller: "+errdetail.Sentence(err))
	if errors.Is(err, errUsage) || errors.Is(err, daemonconfig.ErrInvalid) {
		os.Exit(2)
	}
	os.Exit(1)
}

// command carries out the verb in args; without one it runs a controller until ctx ends.
func command(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	verb := ""
	if len(args) > 0 && args[0] != "" && args[0][0] != '-' {
		verb, args = args[0], args[1:]
	}
	if verb == "help" {
		verb, args = helpTopic(args), []string{"--help"}
	}
	if _, known := helpPages[verb]; !known {
		return fmt.Errorf("unknown command %q; to run a controller, give only flags\n\n%s", verb, strings.TrimSpace(commandList))
	}
	if verb == "version" && !slices.ContainsFunc(args, isHelpFlag) {
		_, err := fmt.Fprintln(stdout, "muster-controller", version.Version)
		return err
	}
	o, err := parse(verb, args, stdout)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	switch verb {
	case "check":
		if _, err := pki.Open(filepath.Join(o.dir, "tls"), o.name, rpc.RoleController); err != nil {
			return err
		}
		return o.completeAddresses(ctx, o.listen)
	case "config":
		return o.file.Print(stdout, configHeader)
	case "verify":
		if err := replica.VerifyDir(o.dir); err != nil {
			return err
		}
		_, err := fmt.Fprintf(stdout, "the files in %s are intact\n", o.dir)
		return err
	case "skip":
		return replica.SkipEntry(o.dir, o.skipIndex, stdout)
	case "raise-level":
		return raiseLevel(o, stdout)
	case "rejoin":
		if err := replica.SetAside(o.dir); err != nil {
			return err
		}
		if o.name == "" {
			if err := replacePeers(o.dir, o.join); err != nil {
				return err
			}
			_, err := fmt.Fprintf(stdout, "the state in %s was set aside; start the controller with --join to rejoin as a learner\n", o.dir)
			return err
		}
	}
	return run(ctx, o, stdout, stderr)
}
