package install

import (
	"context"
	"flag"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonlog"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/internal/host/hostrun"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

const hostRunHelp = `Found or join a cluster as needed, and run this host's daemons in the foreground, as the main process of a container.

The daemons log to standard error, and the command fails when one of them exits. It writes their configuration files from its
flags at each start. --probe-port serves /healthz and /readyz over HTTP. See docs/operator/kubernetes.md.`

const hostRunControllerHelp = `Run a controller and a login agent. All controllers get the same flags and may start in any order.

The first of --controllers founds the cluster once all others have answered that they have none. It leaves the recovery key
for backups in /var/lib/muster/recovery-key. A change of --cluster-file is applied by the controller that gets it first.
A controller that has lost its volume rejoins by itself. A controller is ready while it votes and has caught up.`

const hostRunNodeHelp = `Run a compute node with the container's CPU and memory limits.

On SIGTERM the node drains itself with a deadline inside --grace-period, so that its jobs can save and are requeued. The
command exits when they have left. The default of --name is $MUSTER_NODE_NAME, then the short host name.`

const hostRunLoginHelp = `Run the agent of an untrusted login host. A host that is recreated under its name joins again as the same host.`

const controllersUsage = "DNS `names` of all controllers, separated by commas; the first label of each is the controller's name"

// defaultGracePeriod is that of a Kubernetes pod.
const defaultGracePeriod = 30 * time.Second

func hostRunCommand() *cobra.Command {
	return cli.Group("run", "Run a controller, node or login host in the foreground, for a container", hostRunHelp,
		hostRunControllerCommand(), hostRunNodeCommand(), hostRunLoginCommand())
}

func hostRunControllerCommand() *cobra.Command {
	var o hostrun.ControllerOptions
	c := &cobra.Command{Use: "controller --controllers NAMES --secrets DIR", Short: "Run a controller", Long: hostRunControllerHelp}
	c.Flags().StringSliceVar(&o.Controllers, "controllers", nil, controllersUsage)
	c.Flags().StringVar(&o.SecretsDir, "secrets", "", "`directory` with the files ca.crt, ca.key, controller-seed, login-seed and optionally node-seed")
	c.Flags().StringVar(&o.ClusterFile, "cluster-file", "", "cluster `file`, as for \"muster apply\" (default: one partition with all nodes)")
	// The chart sets the variable, because an image of an earlier release would refuse the flag.
	c.Flags().StringSliceVar(&o.TLSNames, "tls-names", nil,
		"further DNS `names` or IP addresses for the certificate, such as a load balancer's (default: $MUSTER_TLS_NAMES)")
	c.Flags().BoolVar(&o.Maintenance, "maintenance", false, "start no daemon and pass the probes, for a recovery or restore")
	return completeHostRun(c, &o.Options, func(ctx context.Context, host *hostctl.Host) error {
		if names := os.Getenv("MUSTER_TLS_NAMES"); names != "" && len(o.TLSNames) == 0 {
			o.TLSNames = strings.Split(names, ",")
		}
		o.Release = os.Getenv("MUSTER_HELM_RELEASE")
		return hostrun.RunController(ctx, host, o)
	})
}

func hostRunNodeCommand() *cobra.Command {
	var o hostrun.NodeOptions
	c := &cobra.Command{Use: "node", Short: "Run a compute node", Long: hostRunNodeHelp}
	c.Flags().StringVar(&o.TokenFile, "token-file", "", "`file` with the join token (default: the token in $MUSTER_JOIN_TOKEN)")
	c.Flags().DurationVar(&o.GracePeriod, "grace-period", defaultGracePeriod, "`time` between SIGTERM and SIGKILL of the container")
	c.Flags().StringVar(&o.Topology.Machine, "kubernetes-node", "", "`name` of the Kubernetes node whose labels give the block and switches")
	c.Flags().StringVar(&o.Topology.AccountDir, "service-account", hostrun.DefaultAccountDir, "`directory` with the token and ca.crt for reading them")
	c.Flags().StringArrayVar(&o.Topology.BlockLabels, "block-label", nil, "`label` with the block; may be repeated, and the first that is set counts")
	c.Flags().StringArrayVar(&o.Topology.SwitchLabels, "switch-labels", nil, "`labels` with the switches from the top, separated by commas; may be repeated")
	return completeHostRun(c, &o.Options, func(ctx context.Context, host *hostctl.Host) error { return hostrun.RunNode(ctx, host, o) })
}

func hostRunLoginCommand() *cobra.Command {
	var o hostrun.LoginOptions
	c := &cobra.Command{Use: "login --controllers NAMES --secrets DIR", Short: "Run a login host", Long: hostRunLoginHelp}
	c.Flags().StringSliceVar(&o.Controllers, "controllers", nil, controllersUsage)
	c.Flags().StringVar(&o.SecretsDir, "secrets", "", "`directory` with the files ca.crt and login-seed")
	return completeHostRun(c, &o.Options, func(ctx context.Context, host *hostctl.Host) error { return hostrun.RunLogin(ctx, host, o) })
}

// completeHostRun adds what all roles share to a role's command.
func completeHostRun(c *cobra.Command, o *hostrun.Options, runRole func(context.Context, *hostctl.Host) error) *cobra.Command {
	o.Settings.AddFlags(c.Flags())
	c.Flags().Uint16Var(&o.ProbePort, "probe-port", hostrun.DefaultProbePort, "TCP `port` of the liveness and readiness probes")
	c.Args = cli.NoArguments
	c.RunE = func(c *cobra.Command, _ []string) error {
		if secrets := c.Flags().Lookup("secrets"); secrets != nil && secrets.Value.String() == "" {
			return cli.Usagef("--secrets is required: see `%s --help`", c.CommandPath())
		}
		if hostrun.IsProcessOne() {
			code, err := hostrun.RunAsReaper(c.Context())
			if err != nil {
				return err
			}
			return &cli.ExitError{Code: code}
		}
		var log daemonlog.Options // only its environment variables apply, which the daemons inherit
		if err := log.AddFlags(new(flag.FlagSet)); err != nil {
			return err
		}
		o.Log = log.NewLogger(c.ErrOrStderr())
		host, err := hostctl.Open()
		if err != nil {
			return err
		}
		return runRole(c.Context(), host)
	}
	return c
}
