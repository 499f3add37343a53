package access

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/roles"
	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/login"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// reinstateBatch is the most tokens that one ReinstateTokens takes.
const reinstateBatch = 1000

// TokenCommand is `muster token`.
func TokenCommand(a *cli.App) *cobra.Command {
	return cli.Group("token", "Create, list and revoke tokens for services and laptops",
		"A service token lets a program outside the cluster act as a user, with a role, until it expires or is revoked.",
		createTokenCommand(a), listTokensCommand(a), revokeTokenCommand(a), reinstateTokensCommand(a))
}

// createdToken is the JSON of `muster token create`, which `muster login` reads.
type createdToken struct {
	login.Login
	ID         string    `json:"id"`
	Name       string    `json:"name"`
	User       string    `json:"user"`
	Role       string    `json:"role"`
	Accounts   []string  `json:"accounts"`
	ExpireTime time.Time `json:"expireTime"`
}

func createTokenCommand(a *cli.App) *cobra.Command {
	var request apiv1.CreateTokenRequest
	var role, ttl string
	var asEnvironment bool
	c := &cobra.Command{
		Use: "create NAME", Short: "Create a token and print it once", Args: cli.ExactlyOne("a name for the token"),
		Long: "Create a token and print it. The cluster keeps only a hash, so the token cannot be shown again.\n" +
			"With --json or --env the cluster's CA and addresses are printed too. Only an admin can name another user.",
		Example: "  muster token create nightly --user pipeline --accounts vision --ttl 90d\n" +
			"  muster token create grafana --role read-only --env\n" +
			"  ssh login1 muster token create laptop --json | muster login",
		RunE: func(c *cobra.Command, args []string) (err error) {
			if request.Role, err = roles.Parse(role); err != nil {
				return cli.Usagef("--role: %v", err)
			}
			if request.LifetimeS, err = parseTokenLifetime(ttl); err != nil {
				return err
			}
			if asEnvironment && a.JSON {
				return cli.Usagef("give --env or --json, not both")
			}
			request.Name = args[0]
			return a.WithClient(c.Context(), func(api *client.Client) error { return createToken(c.Context(), a, api, &request, asEnvironment) })
		},
	}
	c.Flags().StringVar(&request.User, "user", "", "login `name` of the user as whom the token acts (default: you)")
	c.Flags().StringVar(&role, "role", "user", "highest `role`: read-only, user, coordinator, operator or admin")
	c.Flags().StringSliceVar(&request.Accounts, "accounts", nil, "restrict the token to these `accounts` and their sub-accounts")
	c.Flags().StringVar(&ttl, "ttl", "", "`time` until the token expires, such as 12h or 90d (default: 30d)")
	c.Flags().BoolVar(&asEnvironment, "env", false, "print shell exports with the token, the CA and the addresses")
	return c
}

// parseTokenLifetime reads days ("90d") or a Go duration, and returns seconds; 0 for an empty text.
func parseTokenLifetime(text string) (uint32, error) {
	if text == "" {
		return 0, nil
	}
	lifetime, err := cli.ParseDurationOrDays(text)
	if err != nil || lifetime < time.Second || lifetime.Seconds() > math.MaxUint32 {
		return 0, cli.Usagef("--ttl %q: give a time of at least 1s, such as 12h or 90d", text)
	}
	return uint32(lifetime / time.Second), nil
}

func createToken(ctx context.Context, a *cli.App, cluster *client.Client, request *apiv1.CreateTokenRequest, asEnvironment bool) error {
	text, err := tokentext.New()
	if err != nil {
		return err
	}
	hash := tokentext.Hash(text)
	request.RequestId, request.SecretSha256 = client.NewRequestID(), hash[:]
	answer, err := cluster.Tokens().CreateToken(ctx, request)
	if err != nil {
		return err
	}
	for _, warning := range answer.Warnings {
		fmt.Fprintln(a.ErrOut, "muster: warning:", warning)
	}
	token := answer.Token
	if a.JSON {
		return a.PrintValue(createdToken{
			Login: login.Login{Token: text, Controllers: answer.Controllers, CAPEM: answer.CaPem},
			ID:    token.Id, Name: token.Name, User: token.User, Role: roles.Name(token.Role),
			Accounts: append([]string{}, token.Accounts...), ExpireTime: token.ExpireTime.AsTime(),
		})
	}
	addresses := strings.Join(answer.Controllers, ",")
	fmt.Fprintf(a.ErrOut, "Token %s for user %s with role %s expires %s. It is not shown again.\n",
		token.Id, token.User, roles.Name(token.Role), describe.ISOTime(token.ExpireTime.AsTime()))
	if asEnvironment {
		_, err = fmt.Fprintf(a.Out, "export %s=%s\nexport %s=%s\nexport %s=%s\n", login.TokenVariable, text,
			login.ControllersVariable, textfmt.ShellQuote(addresses), login.CAVariable, textfmt.ShellQuote(answer.CaPem))
		return err
	}
	if cas, err := pki.ParseCertificates([]byte(answer.CaPem)); err == nil {
		fmt.Fprintf(a.ErrOut, "To use it elsewhere: muster login %s --ca-fingerprint %s\n", addresses, strings.Join(pki.Pins(cas), ","))
	}
	_, err = fmt.Fprintln(a.Out, text)
	return err
}

// listTokens returns the tokens that the caller may see, oldest first.
func listTokens(ctx context.Context, cluster *client.Client, user string) ([]*apiv1.ServiceToken, error) {
	var tokens []*apiv1.ServiceToken
	request := &apiv1.ListTokensRequest{User: user}
	for {
		answer, err := cluster.Tokens().ListTokens(ctx, request)
		if err != nil {
			return nil, err
		}
		tokens = append(tokens, answer.Tokens...)
		if answer.NextPageToken == "" {
			break
		}
		request.Page = &apiv1.Page{Token: answer.NextPageToken}
	}
	slices.SortStableFunc(tokens, func(a, b *apiv1.ServiceToken) int { return a.CreateTime.AsTime().Compare(b.CreateTime.AsTime()) })
	return tokens, nil
}

func listTokensCommand(a *cli.App) *cobra.Command {
	var user string
	c := &cobra.Command{
		Use: "list", Short: "List your tokens; an admin sees all", Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, cluster *client.Client, _ []string) error {
			tokens, err := listTokens(ctx, cluster, user)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(&apiv1.ListTokensResponse{Tokens: tokens})
			}
			t := cli.Table{Header: []string{"ID", "NAME", "USER", "ROLE", "ACCOUNTS", "STATE", "EXPIRES", "CREATOR"}}
			for _, token := range tokens {
				state := notation.EnumWord(token.State)
				t.Add(token.Id, cmp.Or(token.Name, "-"), token.User, roles.Name(token.Role), cmp.Or(strings.Join(token.Accounts, ","), "-"),
					state, describe.ISOTime(token.ExpireTime.AsTime()), token.Creator+"@"+token.Host)
			}
			t.Write(a.Out, a.Colour)
			return nil
		}),
	}
	c.Flags().StringVar(&user, "user", "", "list only the tokens of the user with this `name`")
	return c
}

// chooseTokens returns the ids of the tokens that words name by id, name or text. A name never means a token that has ended.
func chooseTokens(tokens []*apiv1.ServiceToken, words []string) ([]string, error) {
	var ids []string
	for _, word := range words {
		isName := slices.ContainsFunc(tokens, func(token *apiv1.ServiceToken) bool { return token.Name == word })
		if text := login.ExtractToken(word); tokentext.IsServiceToken(text) && !isName {
			word = access.ServiceTokenID(tokentext.Hash(text))
		}
		var matches []string
		for _, token := range tokens {
			if token.Id == word {
				matches = []string{token.Id}
				break
			}
			if token.Name == word && word != "" && !hasTokenEnded(token) {
				matches = append(matches, token.Id)
			}
		}
		if len(matches) == 0 {
			return nil, fmt.Errorf("there is no token with the id or name %q; see `muster token list`", word)
		}
		if len(matches) > 1 {
			return nil, fmt.Errorf("several tokens are named %s; add --user, or give one of the ids %s", word, strings.Join(matches, ", "))
		}
		ids = append(ids, matches[0])
	}
	return ids, nil
}

func hasTokenEnded(token *apiv1.ServiceToken) bool {
	return token.State == apiv1.TokenState_TOKEN_STATE_REVOKED || token.State == apiv1.TokenState_TOKEN_STATE_EXPIRED
}

// tokenSelection is the operands of revoke and reinstate.
type tokenSelection struct {
	user string
	all  bool
}

func (s *tokenSelection) addFlags(c *cobra.Command, allHelp string) {
	c.Flags().StringVar(&s.user, "user", "", "choose among the tokens of the user with this `name`")
	c.Flags().BoolVar(&s.all, "all", false, allHelp)
	c.Args = func(c *cobra.Command, args []string) error {
		if s.all {
			return cli.NoArguments(c, args)
		}
		return cli.AtLeastOne("a token's id or name, or --all")(c, args)
	}
}

// choose returns ids, oldest token first with --all. isCandidate says which tokens --all means.
func (s *tokenSelection) choose(ctx context.Context, cluster *client.Client, words []string, isCandidate func(*apiv1.ServiceToken) bool) ([]string, error) {
	tokens, err := listTokens(ctx, cluster, s.user)
	if err != nil {
		return nil, err
	}
	if !s.all {
		return chooseTokens(tokens, words)
	}
	ids := []string{}
	for _, token := range tokens {
		if isCandidate(token) {
			ids = append(ids, token.Id)
		}
	}
	return ids, nil
}

// changedTokens is the JSON of revoke and reinstate.
type changedTokens struct {
	IDs []string `json:"ids"`
}

// changeTokens applies change to the ids, batch ids at a time, and reports each as done.
func changeTokens(a *cli.App, ids []string, batch int, done string, change func(ids []string) error) error {
	for part := range slices.Chunk(ids, batch) {
		if err := change(part); err != nil {
			return err
		}
		if !a.JSON {
			fmt.Fprintf(a.Out, "%s token %s\n", done, strings.Join(part, ","))
		}
	}
	if a.JSON {
		return a.PrintValue(changedTokens{IDs: ids})
	}
	return nil
}

func revokeTokenCommand(a *cli.App) *cobra.Command {
	var selection tokenSelection
	c := &cobra.Command{
		Use: "revoke ID|NAME...", Short: "Revoke tokens, and the tokens created with them; their jobs go on",
		RunE: func(c *cobra.Command, args []string) error {
			if selection.all && selection.user == "" {
				return cli.Usagef("--all needs --user")
			}
			return a.WithClient(c.Context(), func(cluster *client.Client) error {
				ids, err := selection.choose(c.Context(), cluster, args, func(token *apiv1.ServiceToken) bool { return !hasTokenEnded(token) })
				if err != nil {
					return err
				}
				return changeTokens(a, ids, 1, "revoked", func(ids []string) error {
					_, err := cluster.Tokens().RevokeToken(c.Context(), &apiv1.RevokeTokenRequest{RequestId: client.NewRequestID(), Id: ids[0]})
					return err
				})
			})
		},
	}
	selection.addFlags(c, "revoke all tokens of --user")
	return c
}

func reinstateTokensCommand(a *cli.App) *cobra.Command {
	var selection tokenSelection
	c := &cobra.Command{
		Use: "reinstate ID|NAME...", Short: "Make tokens valid again after a restore (admins)",
		Long: "A restore suspends all tokens, because the backup lacks later revocations. Repeat those first, then reinstate the rest.",
		RunE: a.Connected(func(ctx context.Context, cluster *client.Client, args []string) error {
			ids, err := selection.choose(ctx, cluster, args, func(token *apiv1.ServiceToken) bool {
				return token.State == apiv1.TokenState_TOKEN_STATE_SUSPENDED
			})
			if err != nil {
				return err
			}
			return changeTokens(a, ids, reinstateBatch, "reinstated", func(ids []string) error {
				_, err := cluster.Tokens().ReinstateTokens(ctx, &apiv1.ReinstateTokensRequest{RequestId: client.NewRequestID(), Ids: ids})
				return err
			})
		}),
	}
	selection.addFlags(c, "reinstate all suspended tokens")
	return c
}
