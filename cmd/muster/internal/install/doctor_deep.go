package install

import (
	"cmp"
	"context"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hpc/muster/cmd/internal/host/qualify"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/rpc/client"
)

// deepTimeout is the default time for one node. It allows for a slow prolog and the fetch of an image.
const deepTimeout = 10 * time.Minute

// deepFlags returns the flags that need --deep.
func deepFlags(o *qualify.Options) *pflag.FlagSet {
	flags := pflag.NewFlagSet("deep", pflag.ContinueOnError)
	flags.StringArrayVar(&o.Nodes, "nodes", nil, "with --deep: host `list` to test (default: all nodes, or those of --partition)")
	flags.StringVar(&o.Dir, "dir", "", "with --deep: writable `directory` that the nodes share (default: the working directory)")
	flags.StringVar(&o.Image, "image", "", "with --deep: container `image` (default: an empty one, which needs no registry)")
	flags.StringVar(&o.Partition, "partition", "", "with --deep: `partition` of the jobs (default: each node's lowest tier)")
	flags.StringVar(&o.Account, "account", "", "with --deep: `account` of the jobs")
	flags.StringVar(&o.QOS, "qos", "", "with --deep: `QOS` of the jobs")
	flags.StringVar(&o.Reservation, "reservation", "", "with --deep: `reservation` of the jobs")
	flags.StringVar(&o.PairCommand, "pairs", "", "with --deep: find slow nodes by running this shell `command` on pairs of nodes, instead of the other checks")
	flags.Uint32Var(&o.TolerancePercent, "tolerance", 20, "with --pairs: `percent` by which a pair may take longer than the median pair")
	flags.BoolVar(&o.DrainsSlow, "drain", false, "with --pairs: drain the nodes that are slow with two partners (operators)")
	return flags
}

func qualifyNodes(ctx context.Context, a *cli.App, o qualify.Options, strict bool) (err error) {
	o.Timeout, o.Progress = cmp.Or(a.Timeout, deepTimeout), a.ErrOut
	a.Timeout, a.Patient = 0, true
	if o.Timeout < time.Second || o.Timeout > 24*time.Hour {
		return cli.Usagef("with --deep, --timeout is the time for one node, from 1s to 24h")
	}
	namesNodes := len(o.Nodes) > 0
	if o.Nodes, err = cli.ParseHostLists(o.Nodes); err != nil {
		return err
	}
	if namesNodes && len(o.Nodes) == 0 {
		return cli.Usagef("--nodes is empty; leave it out to test all nodes")
	}
	if strings.HasPrefix(o.Image, ".") {
		if o.Image, err = filepath.Abs(o.Image); err != nil {
			return err
		}
	}
	signal.Ignore(syscall.SIGPIPE)       // A closed pipe or terminal must not prevent the cleanup.
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	return a.WithClient(ctx, func(api *client.Client) error {
		report, err := qualify.Run(ctx, api, o)
		if err != nil {
			return err
		}
		return printDiagnosis(a, diagnosis{Nodes: report}, strict)
	})
}
