package hosts

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// shownKeyDigits of a key's fingerprint tell hosts apart; --json has all of it.
const shownKeyDigits = 16

// addAsControllerFlags lets a command and its subcommands work on a controller when no trusted host has an agent.
func addAsControllerFlags(a *cli.App, c *cobra.Command) cli.Connector {
	var asController bool
	var dir, address string
	flags := c.PersistentFlags()
	flags.BoolVar(&asController, "as-controller", false, "on a controller: authenticate with its certificate instead of through an agent")
	flags.StringVar(&dir, "controller-dir", "", "with --as-controller: its data `directory` (default: from its configuration file)")
	flags.StringVar(&address, "controller-address", "", "with --as-controller: its API `address` (default: from its configuration file)")
	return func(ctx context.Context) (*client.Client, error) {
		if asController {
			return dialAsController(dir, address)
		}
		if dir != "" || address != "" {
			return nil, cli.Usagef("--controller-dir and --controller-address need --as-controller")
		}
		return a.Connect(ctx)
	}
}

func dialAsController(dir, address string) (*client.Client, error) {
	if dir == "" || address == "" {
		host, err := hostctl.Open()
		if err != nil {
			return nil, err
		}
		config, err := host.ReadConfig(hostctl.Controller)
		if err != nil {
			return nil, fmt.Errorf("%w; run this on a controller, or give --controller-dir and --controller-address", err)
		}
		dir, address = cmp.Or(dir, config.Dir), cmp.Or(address, config.LocalAddress())
	}
	return enroll.DialAsController(address, filepath.Join(dir, "tls"))
}

// Command is `muster hosts`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "hosts", Short: "List, trust and remove hosts", Args: cli.NoArguments,
		Long: "List the machines that have a certificate of the cluster: controllers, compute nodes and login hosts.\n" +
			"Where trust is required, only trusted hosts authenticate operators and admins. Changes need an admin.",
	}
	connect := addAsControllerFlags(a, c)
	withRemoved := c.Flags().Bool("all", false, "also list removed hosts")
	c.RunE = func(c *cobra.Command, _ []string) error {
		return connect.WithClient(c.Context(), func(api *client.Client) error { return listHosts(c.Context(), a, api, *withRemoved) })
	}
	c.AddCommand(
		trustHostsCommand(a, connect, "trust", true, "Let hosts authenticate operators and admins"),
		trustHostsCommand(a, connect, "untrust", false, "Stop hosts from authenticating operators and admins"),
		removeHostsCommand(a, connect),
		requireTrustCommand(a, connect),
	)
	return c
}

func listHosts(ctx context.Context, a *cli.App, cluster *client.Client, withRemoved bool) error {
	all := new(apiv1.ListHostsResponse)
	request := &apiv1.ListHostsRequest{Removed: withRemoved}
	for {
		page, err := cluster.Hosts().ListHosts(ctx, request)
		if err != nil {
			return err
		}
		all.Hosts = append(all.Hosts, page.Hosts...)
		all.Policy, all.Info = page.Policy, page.Info
		if page.NextPageToken == "" {
			break
		}
		request.Page = &apiv1.Page{Token: page.NextPageToken}
	}
	if a.JSON {
		return a.PrintJSON(all)
	}
	t := cli.Table{Header: []string{"HOST", "ROLE", "TRUSTED", "JOINED", "KEY"}}
	if withRemoved {
		t.Header = append(t.Header, "REMOVED")
	}
	for _, host := range all.Hosts {
		t.Add(describeHost(host)[:len(t.Header)]...)
	}
	t.Write(a.Out, a.Colour)
	if !all.Policy.GetRequireTrust() {
		fmt.Fprintln(a.ErrOut, "Trust is not required: root on every host is an admin. See `muster hosts require-trust --help`.")
	}
	return nil
}

func describeHost(host *apiv1.Host) []string {
	role, joined, key, removed := "-", "-", "-", "-"
	if host.Role != apiv1.HostRole_HOST_ROLE_UNSPECIFIED {
		role = enroll.RoleName(host.Role)
	}
	if host.JoinTime != nil {
		joined = describe.ISOTime(host.JoinTime.AsTime())
	}
	if len(host.AgentKey) >= shownKeyDigits {
		key = host.AgentKey[:shownKeyDigits]
	}
	if host.RemoveTime != nil {
		removed = describe.ISOTime(host.RemoveTime.AsTime())
	}
	return []string{host.Name, role, describe.YesNo(host.Trusted), joined, key, removed}
}

func trustHostsCommand(a *cli.App, connect cli.Connector, verb string, trusted bool, short string) *cobra.Command {
	return &cobra.Command{
		Use: verb + " HOSTS...", Short: short, Args: cli.AtLeastOne("a host list"),
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			request := &apiv1.ChangeHostsRequest{Names: names, Change: &apiv1.ChangeHostsRequest_Trusted{Trusted: trusted}}
			return changeHosts(ctx, a, connect, request, verb+"ed "+notation.Fold(names))
		}),
	}
}

func removeHostsCommand(a *cli.App, connect cli.Connector) *cobra.Command {
	var unlisted bool
	c := &cobra.Command{
		Use: "remove HOSTS...", Short: "Revoke the certificates of hosts and free their names", Args: cli.AtLeastOne("a host list"),
		Long: "Revoke the certificates of hosts at once, and free their names for `muster join`.\n" +
			"A compute node falls silent like a failed one, and stays in `muster nodes` for its successor;\n" +
			"`muster nodes remove` retires it altogether. For a controller, run `muster cluster members remove` first.",
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			request := &apiv1.ChangeHostsRequest{Names: names, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}, UnknownOk: unlisted}
			return changeHosts(ctx, a, connect, request, "removed "+notation.Fold(names))
		}),
	}
	c.Flags().BoolVar(&unlisted, "unlisted", false, "accept names that are not listed, such as a former controller that did not join with a token")
	return c
}

func requireTrustCommand(a *cli.App, connect cli.Connector) *cobra.Command {
	return &cobra.Command{
		Use: "require-trust on|off", Short: "Choose whether only trusted hosts authenticate operators and admins",
		Long: "With `on`, root and operators on a host that is not trusted have no operator rights and cannot submit jobs.\n" +
			"Your own host must be trusted first. With `off`, root on every host is an admin. `muster init` turns this on.",
		Args: cli.ExactlyOne("on or off"), ValidArgs: []string{"on", "off"},
		RunE: func(c *cobra.Command, args []string) error {
			if args[0] != "on" && args[0] != "off" {
				return cli.Usagef("%s needs on or off, not %q", c.CommandPath(), args[0])
			}
			required := args[0] == "on"
			done := "every host authenticates operators and admins"
			if required {
				done = "only trusted hosts authenticate operators and admins"
			}
			request := &apiv1.ChangeHostsRequest{Change: &apiv1.ChangeHostsRequest_RequireTrust{RequireTrust: required}}
			return changeHosts(c.Context(), a, connect, request, done)
		},
	}
}

func changeHosts(ctx context.Context, a *cli.App, connect cli.Connector, request *apiv1.ChangeHostsRequest, done string) error {
	return connect.WithClient(ctx, func(cluster *client.Client) error {
		request.RequestId = client.NewRequestID()
		answer, err := cluster.Hosts().ChangeHosts(ctx, request)
		if err != nil {
			return err
		}
		if a.JSON {
			return a.PrintJSON(answer)
		}
		_, err = fmt.Fprintln(a.Out, done)
		return err
	})
}
