package install

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/internal/host/hostsetup"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/pki/enroll"
)

// maxTokenBytes is far above a token with the addresses of nine controllers.
const maxTokenBytes = 64 << 10

const joinHelp = `Add this host to a cluster, as a compute node, a login host or a controller. The token says which;
"muster init" and "muster join-token create" print tokens. With "-" the token is read from standard input.

The command gets the host's certificates, writes its configuration to /etc/muster, starts the daemons, and waits
until the node is UP or the controller votes. It is safe to repeat. See docs/operator/install.md.`

// JoinCommand is `muster join`.
func JoinCommand(a *cli.App) *cobra.Command {
	var o hostsetup.JoinOptions
	var role string
	c := &cobra.Command{
		Use: "join TOKEN", Short: "Add this host to a cluster", Long: joinHelp, Args: cli.ExactlyOne("a join token"),
		Example: "  muster join muster1.node.…\n  muster join - --name n17 --agent-option features=ib < token",
		RunE: func(c *cobra.Command, args []string) (err error) {
			if role != "" {
				if o.Role, err = enroll.ParseRole(role); err != nil {
					return cli.Usagef("--role: %v", err)
				}
			}
			return joinCluster(c.Context(), a, args[0], o)
		},
	}
	o.Settings.AddFlags(c.Flags())
	c.Flags().StringVar(&role, "role", "", "refuse a token for another `role` than this: node, login or controller")
	c.Flags().BoolVar(&o.RunJobs, "run-jobs", false, "make a new controller a compute node too")
	return c
}

func joinCluster(ctx context.Context, a *cli.App, token string, o hostsetup.JoinOptions) (err error) {
	if token == "-" {
		text, err := io.ReadAll(io.LimitReader(a.In, maxTokenBytes))
		if err != nil {
			return fmt.Errorf("read the join token from standard input: %w", err)
		}
		token = string(text)
	}
	if o.Token, err = enroll.ParseToken(token); err != nil {
		return err
	}
	host, err := hostctl.Open()
	if err != nil {
		return err
	}
	o.Progress = a.ProgressWriter()
	joined, err := hostsetup.Join(ctx, host, o)
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintValue(joined)
	}
	fmt.Fprintf(a.Out, "%s has joined cluster %s with the role %s.\n", joined.Name, joined.Cluster, joined.Role)
	return nil
}
