package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/ops/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func (a *app) joinTokenCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "join-token", Short: "Create, list and revoke the tokens with which hosts join", Args: noArguments,
		Long: "A join token lets any number of hosts join in one role until it expires or is revoked. Managing tokens needs an admin.",
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	connect := a.addAsControllerFlags(c)
	c.AddCommand(a.createJoinTokenCommand(connect), a.listJoinTokensCommand(connect), a.revokeJoinTokenCommand(connect))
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

func (a *app) createJoinTokenCommand(connect connector) *cobra.Command {
	var roleName string
	var options enroll.TokenOptions
	c := &cobra.Command{
		Use: "create", Short: "Create a join token and print it", Args: noArguments,
		Long: "Create a join token and print it. The cluster keeps only a hash, so the token cannot be shown again.\n" +
			"A controller's token gives the CA's key to whoever has it.",
		Example: "  muster join-token create --role login --trusted --ttl 1h",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if options.Role, err = enroll.ParseRole(roleName); err != nil {
				return usagef("--role: %v", err)
			}
			if options.Lifetime <= 0 {
				return usagef("--ttl must be positive, such as 30m or 72h")
			}
			cluster, err := connect(c.Context())
			if err != nil {
				return err
			}
			defer cluster.Close()
			token, record, err := enroll.CreateToken(c.Context(), cluster, options)
			if err != nil {
				return err
			}
			if a.json {
				return a.printValue(createdJoinToken{
					Token: token.Text(), ID: record.Id, Role: record.Role.String(), Trusted: record.Trusted, ExpireTime: token.Expires,
				})
			}
			fmt.Fprintf(a.errOut, "Join token %s for role %s expires %s. On each new host run: muster join TOKEN\n",
				record.Id, enroll.RoleName(token.Role), formatLocalTime(token.Expires))
			_, err = fmt.Fprintln(a.out, token.Text())
			return err
		},
	}
	c.Flags().StringVar(&roleName, "role", "node", "`role` of the hosts that join: node, login or controller")
	c.Flags().BoolVar(&options.Trusted, "trusted", false, "let these hosts authenticate operators and admins (controllers always do)")
	c.Flags().DurationVar(&options.Lifetime, "ttl", 24*time.Hour, "time until the token expires")
	return c
}

func (a *app) listJoinTokensCommand(connect connector) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List join tokens", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c.Context())
			if err != nil {
				return err
			}
			defer cluster.Close()
			answer, err := cluster.Hosts().ListJoinTokens(c.Context(), &apiv1.ListJoinTokensRequest{})
			if err != nil {
				return err
			}
			if a.json {
				return a.printJSON(answer)
			}
			t := table{header: []string{"ID", "ROLE", "TRUSTED", "STATE", "EXPIRES", "JOINS", "CREATOR"}}
			for _, token := range answer.Tokens {
				t.add(token.Id, enroll.RoleName(token.Role), formatYesNo(token.Trusted), joinTokenState(token, time.Now()),
					formatLocalTime(token.ExpireTime.AsTime()), strconv.FormatUint(uint64(token.Joins), 10), token.Creator)
			}
			t.write(a.out, a.colour)
			return nil
		},
	}
}

func joinTokenState(token *apiv1.JoinToken, now time.Time) string {
	switch {
	case token.Revoked:
		return "revoked"
	case now.Before(token.ExpireTime.AsTime()):
		return "valid"
	default:
		return "expired"
	}
}

func (a *app) revokeJoinTokenCommand(connect connector) *cobra.Command {
	return &cobra.Command{
		Use: "revoke ID|TOKEN...", Short: "Revoke join tokens; hosts that joined with them stay", Args: atLeastOne("a token or its id"),
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c.Context())
			if err != nil {
				return err
			}
			defer cluster.Close()
			var revoked struct {
				IDs []string `json:"revoked"`
			}
			for _, word := range args {
				id, err := enroll.ParseTokenID(word)
				if err != nil {
					return usagef("%v", err)
				}
				request := &apiv1.RevokeJoinTokenRequest{RequestId: client.NewRequestID(), Id: id}
				if _, err := cluster.Hosts().RevokeJoinToken(c.Context(), request); err != nil {
					return err
				}
				revoked.IDs = append(revoked.IDs, id)
				if !a.json {
					fmt.Fprintf(a.out, "revoked join token %s\n", id)
				}
			}
			if a.json {
				return a.printValue(revoked)
			}
			return nil
		},
	}
}

// printJoinCommands creates a token for each role, and prints the commands that use them.
func (a *app) printJoinCommands(ctx context.Context, cluster *client.Client) error {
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
		fmt.Fprintf(a.out, "%s\n\n    muster join %s\n\n", kind.heading, token.Text())
	}
	fmt.Fprintf(a.out, "The tokens expire %s; `muster join-token create` makes new ones.\n", formatLocalTime(expires))
	return nil
}

func formatLocalTime(t time.Time) string { return t.Local().Format("2006-01-02T15:04:05") }

func formatYesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}
