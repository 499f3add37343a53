package main

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// shownKeyDigits of a key's fingerprint tell hosts apart; --json has all of it.
const shownKeyDigits = 16

// connector opens a client. The caller closes it.
type connector func(context.Context) (*client.Client, error)

// addAsControllerFlags lets a command and its subcommands work on a controller when no trusted host has an agent.
func (a *app) addAsControllerFlags(c *cobra.Command) connector {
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
			return nil, usagef("--controller-dir and --controller-address need --as-controller")
		}
		return a.open(ctx)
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

func (a *app) hostsCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "hosts", Short: "List, trust and remove hosts", Args: noArguments,
		Long: "List the machines that have a certificate of the cluster: controllers, compute nodes and login hosts.\n" +
			"Where trust is required, only trusted hosts authenticate operators and admins. Changes need an admin.",
	}
	connect := a.addAsControllerFlags(c)
	withRemoved := c.Flags().Bool("all", false, "also list removed hosts")
	c.RunE = func(c *cobra.Command, _ []string) error { return a.listHosts(c.Context(), connect, *withRemoved) }
	c.AddCommand(
		a.trustHostsCommand(connect, "trust", true, "Let hosts authenticate operators and admins"),
		a.trustHostsCommand(connect, "untrust", false, "Stop hosts from authenticating operators and admins"),
		a.removeHostsCommand(connect),
		a.requireTrustCommand(connect),
	)
	return c
}

func (a *app) listHosts(ctx context.Context, connect connector, withRemoved bool) error {
	cluster, err := connect(ctx)
	if err != nil {
		return err
	}
	defer cluster.Close()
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
	if a.json {
		return a.printJSON(all)
	}
	t := table{header: []string{"HOST", "ROLE", "TRUSTED", "JOINED", "KEY"}}
	if withRemoved {
		t.header = append(t.header, "REMOVED")
	}
	for _, host := range all.Hosts {
		t.add(describeHost(host)[:len(t.header)]...)
	}
	t.write(a.out, a.colour)
	if !all.Policy.GetRequireTrust() {
		fmt.Fprintln(a.errOut, "Trust is not required: root on every host is an admin. See `muster hosts require-trust --help`.")
	}
	return nil
}

func describeHost(host *apiv1.Host) []string {
	role, joined, key, removed := "-", "-", "-", "-"
	if host.Role != apiv1.HostRole_HOST_ROLE_UNSPECIFIED {
		role = enroll.RoleName(host.Role)
	}
	if host.JoinTime != nil {
		joined = formatLocalTime(host.JoinTime.AsTime())
	}
	if len(host.AgentKey) >= shownKeyDigits {
		key = host.AgentKey[:shownKeyDigits]
	}
	if host.RemoveTime != nil {
		removed = formatLocalTime(host.RemoveTime.AsTime())
	}
	return []string{host.Name, role, formatYesNo(host.Trusted), joined, key, removed}
}

func (a *app) trustHostsCommand(connect connector, verb string, trusted bool, short string) *cobra.Command {
	return &cobra.Command{
		Use: verb + " HOSTS...", Short: short, Args: atLeastOne("a host list"),
		RunE: func(c *cobra.Command, args []string) error {
			names, err := parseNames(args)
			if err != nil {
				return err
			}
			request := &apiv1.ChangeHostsRequest{Names: names, Change: &apiv1.ChangeHostsRequest_Trusted{Trusted: trusted}}
			return a.changeHosts(c.Context(), connect, request, verb+"ed "+notation.Fold(names))
		},
	}
}

func (a *app) removeHostsCommand(connect connector) *cobra.Command {
	var unlisted bool
	c := &cobra.Command{
		Use: "remove HOSTS...", Short: "Revoke the certificates of hosts and free their names", Args: atLeastOne("a host list"),
		Long: "Revoke the certificates of hosts at once, and free their names for `muster join`.\n" +
			"A compute node falls silent like a failed one, and stays in `muster nodes` for its successor;\n" +
			"`muster nodes remove` retires it altogether. For a controller, run `muster cluster members remove` first.",
		RunE: func(c *cobra.Command, args []string) error {
			names, err := parseNames(args)
			if err != nil {
				return err
			}
			request := &apiv1.ChangeHostsRequest{Names: names, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}, UnknownOk: unlisted}
			return a.changeHosts(c.Context(), connect, request, "removed "+notation.Fold(names))
		},
	}
	c.Flags().BoolVar(&unlisted, "unlisted", false, "accept names that are not listed, such as a former controller that did not join with a token")
	return c
}

func (a *app) requireTrustCommand(connect connector) *cobra.Command {
	return &cobra.Command{
		Use: "require-trust on|off", Short: "Choose whether only trusted hosts authenticate operators and admins",
		Long: "With `on`, root and operators on a host that is not trusted have no operator rights and cannot submit jobs.\n" +
			"Your own host must be trusted first. With `off`, root on every host is an admin. `muster init` turns this on.",
		Args: exactlyOne("on or off"), ValidArgs: []string{"on", "off"},
		RunE: func(c *cobra.Command, args []string) error {
			if args[0] != "on" && args[0] != "off" {
				return usagef("%s needs on or off, not %q", c.CommandPath(), args[0])
			}
			required := args[0] == "on"
			done := "every host authenticates operators and admins"
			if required {
				done = "only trusted hosts authenticate operators and admins"
			}
			request := &apiv1.ChangeHostsRequest{Change: &apiv1.ChangeHostsRequest_RequireTrust{RequireTrust: required}}
			return a.changeHosts(c.Context(), connect, request, done)
		},
	}
}

func (a *app) changeHosts(ctx context.Context, connect connector, request *apiv1.ChangeHostsRequest, done string) error {
	cluster, err := connect(ctx)
	if err != nil {
		return err
	}
	defer cluster.Close()
	request.RequestId = client.NewRequestID()
	answer, err := cluster.Hosts().ChangeHosts(ctx, request)
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(answer)
	}
	_, err = fmt.Fprintln(a.out, done)
	return err
}
