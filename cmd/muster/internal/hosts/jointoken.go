package hosts

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/hostrun"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// JoinTokenCommand is `muster join-token`.
func JoinTokenCommand(a *cli.App) *cobra.Command {
	c := cli.Group("join-token", "Create, list and revoke the tokens with which hosts join",
		"A join token lets any number of hosts join in one role until it expires or is revoked. Managing tokens needs an admin.")
	connect := addAsControllerFlags(a, c)
	c.AddCommand(createJoinTokenCommand(a, connect), listJoinTokensCommand(a, connect), revokeJoinTokenCommand(a, connect),
		reinstateJoinTokensCommand(a, connect), deriveJoinTokenCommand(a))
	return c
}

func deriveJoinTokenCommand(a *cli.App) *cobra.Command {
	var secretsDir string
	var controllers []string
	c := &cobra.Command{
		Use: "derive --secrets DIR --controllers NAMES", Short: "Print today's token for nodes, from a seed", Args: cli.NoArguments,
		Long:    "Print today's token for compute nodes without asking the cluster. Controllers of `muster host run` accept it if they have the same node-seed.",
		Example: "  muster join-token derive --secrets /etc/muster-secrets --controllers c1,c2,c3 | muster join -",
		RunE: func(*cobra.Command, []string) error {
			token, err := hostrun.DeriveNodeToken(secretsDir, controllers)
			if err == nil {
				fmt.Fprintln(a.Out, token.Text())
			}
			return err
		},
	}
	c.Flags().StringVar(&secretsDir, "secrets", ".", "`directory` with the files ca.crt and node-seed")
	c.Flags().StringSliceVar(&controllers, "controllers", nil, "DNS `names` of all controllers, separated by commas")
	return c
}

// createdJoinToken is the JSON of `muster join-token create`.
type createdJoinToken struct {
	Token      string    `json:"token"`
	ID         string    `json:"id"`
	Role       string    `json:"role"`
	Trusted    bool      `json:"trusted"`
	ExpireTime time.Time `json:"expireTime"`
}

func createJoinTokenCommand(a *cli.App, connect cli.Connector) *cobra.Command {
	var roleName string
	var options enroll.TokenOptions
	c := &cobra.Command{
		Use: "create", Short: "Create a join token and print it", Args: cli.NoArguments,
		Long: "Create a join token and print it. The cluster keeps only a hash, so the token cannot be shown again.\n" +
			"A controller's token gives the CA's key to whoever has it.",
		Example: "  muster join-token create --role login --trusted --ttl 1h",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if options.Role, err = enroll.ParseRole(roleName); err != nil {
				return cli.Usagef("--role: %v", err)
			}
			if options.Lifetime <= 0 {
				return cli.Usagef("--ttl must be positive, such as 30m or 72h")
			}
			return connect.WithClient(c.Context(), func(cluster *client.Client) error {
				token, record, err := enroll.CreateToken(c.Context(), cluster, options)
				if err != nil {
					return err
				}
				if a.JSON {
					return a.PrintValue(createdJoinToken{
						Token: token.Text(), ID: record.Id, Role: record.Role.String(), Trusted: record.Trusted, ExpireTime: token.Expires,
					})
				}
				fmt.Fprintf(a.ErrOut, "Join token %s for role %s expires %s. On each new host run: muster join TOKEN\n",
					record.Id, enroll.RoleName(token.Role), describe.ISOTime(token.Expires))
				_, err = fmt.Fprintln(a.Out, token.Text())
				return err
			})
		},
	}
	c.Flags().StringVar(&roleName, "role", "node", "`role` of the hosts that join: node, login or controller")
	c.Flags().BoolVar(&options.Trusted, "trusted", false, "let these hosts authenticate operators and admins (controllers always do)")
	c.Flags().DurationVar(&options.Lifetime, "ttl", 24*time.Hour, "time until the token expires")
	return c
}

func listJoinTokensCommand(a *cli.App, connect cli.Connector) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List join tokens", Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return connect.WithClient(c.Context(), func(cluster *client.Client) error {
				answer, err := cluster.Hosts().ListJoinTokens(c.Context(), &apiv1.ListJoinTokensRequest{})
				if err != nil {
					return err
				}
				if a.JSON {
					return a.PrintJSON(answer)
				}
				t := cli.Table{Header: []string{"ID", "ROLE", "TRUSTED", "STATE", "EXPIRES", "JOINS", "CREATOR"}}
				for _, token := range answer.Tokens {
					t.Add(token.Id, enroll.RoleName(token.Role), describe.YesNo(token.Trusted), joinTokenState(token, time.Now()),
						describe.ISOTime(token.ExpireTime.AsTime()), strconv.FormatUint(uint64(token.Joins), 10), token.Creator)
				}
				t.Write(a.Out, a.Colour)
				return nil
			})
		},
	}
}

func joinTokenState(token *apiv1.JoinToken, now time.Time) string {
	switch {
	case token.Revoked:
		return "revoked"
	case !now.Before(token.ExpireTime.AsTime()):
		return "expired"
	case token.Suspended:
		return "suspended"
	default:
		return "valid"
	}
}

func revokeJoinTokenCommand(a *cli.App, connect cli.Connector) *cobra.Command {
	return &cobra.Command{
		Use: "revoke ID|TOKEN...", Short: "Revoke join tokens; hosts that joined with them stay", Args: cli.AtLeastOne("a token or its id"),
		RunE: func(c *cobra.Command, args []string) error {
			return connect.WithClient(c.Context(), func(cluster *client.Client) error {
				var revoked struct {
					IDs []string `json:"revoked"`
				}
				for _, word := range args {
					id, err := enroll.ParseTokenID(word)
					if err != nil {
						return cli.Usagef("%v", err)
					}
					request := &apiv1.RevokeJoinTokenRequest{RequestId: client.NewRequestID(), Id: id}
					if _, err := cluster.Hosts().RevokeJoinToken(c.Context(), request); err != nil {
						return err
					}
					revoked.IDs = append(revoked.IDs, id)
					if !a.JSON {
						fmt.Fprintf(a.Out, "revoked join token %s\n", id)
					}
				}
				if a.JSON {
					return a.PrintValue(revoked)
				}
				return nil
			})
		},
	}
}

func reinstateJoinTokensCommand(a *cli.App, connect cli.Connector) *cobra.Command {
	return &cobra.Command{
		Use: "reinstate ID|TOKEN...", Short: "Make join tokens valid again after a restore", Args: cli.AtLeastOne("a token or its id"),
		Long: "A restore suspends all join tokens, because the backup lacks later revocations. Reinstate those that you had not revoked.",
		RunE: func(c *cobra.Command, args []string) error {
			var reinstated struct {
				IDs []string `json:"reinstated"`
			}
			for _, word := range args {
				id, err := enroll.ParseTokenID(word)
				if err != nil {
					return cli.Usagef("%v", err)
				}
				reinstated.IDs = append(reinstated.IDs, id)
			}
			return connect.WithClient(c.Context(), func(cluster *client.Client) error {
				request := &apiv1.ReinstateTokensRequest{RequestId: client.NewRequestID(), JoinTokenIds: reinstated.IDs}
				if _, err := cluster.Tokens().ReinstateTokens(c.Context(), request); err != nil {
					return err
				}
				if a.JSON {
					return a.PrintValue(reinstated)
				}
				_, err := fmt.Fprintf(a.Out, "reinstated join token %s\n", strings.Join(reinstated.IDs, ", "))
				return err
			})
		},
	}
}

// PrintJoinCommands creates a token for each role, and prints the commands that use them.
func PrintJoinCommands(ctx context.Context, a *cli.App, cluster *client.Client) error {
	kinds := []struct {
		role    enroll.Role
		heading string
	}{
		{enroll.Node, "To add a compute node, run on it:"},
		{enroll.Login, "To add a login host, run on it:"},
		{enroll.Controller, "To add a controller, run on it (this token gives full control of the cluster):"},
	}
	var expires time.Time
	for _, kind := range kinds {
		token, _, err := enroll.CreateToken(ctx, cluster, enroll.TokenOptions{Role: kind.role})
		if err != nil {
			return err
		}
		expires = token.Expires
		fmt.Fprintf(a.Out, "%s\n\n    muster join %s\n\n", kind.heading, token.Text())
	}
	fmt.Fprintf(a.Out, "The tokens expire %s; `muster join-token create` makes new ones.\n", describe.ISOTime(expires))
	return nil
}
