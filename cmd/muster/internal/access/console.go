package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/roles"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// consoleLink is the JSON of `muster console`.
type consoleLink struct {
	URL string `json:"url"`
	// OtherURLs are the same link at the other controllers.
	OtherURLs       []string  `json:"otherUrls"`
	User            string    `json:"user"`
	Role            string    `json:"role"`
	LoginExpireTime time.Time `json:"loginExpireTime"`
}

// ConsoleCommand is `muster console`.
func ConsoleCommand(a *cli.App) *cobra.Command {
	var readOnly bool
	var controller string
	c := &cobra.Command{
		Use: "console", Short: "Print a one-time link to the web console", Args: cli.NoArguments,
		Long: "Print a link that logs a browser in to the web console. It works once, within a minute, at any controller.\n" +
			"The login has your rights, and ends with the token that this command uses. Jobs cannot create links.",
		Example: "  muster console\n  xdg-open \"$(muster console --read-only)\"",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error {
			link, err := createConsoleLink(ctx, api, controller, readOnly)
			if err != nil {
				return err
			}
			return printConsoleLink(a, link)
		}),
	}
	c.Flags().BoolVar(&readOnly, "read-only", false, "the login may change nothing")
	c.Flags().StringVar(&controller, "controller", "", "`name` of the controller to link to (default: the first that answers)")
	return c
}

func createConsoleLink(ctx context.Context, cluster *client.Client, controller string, readOnly bool) (consoleLink, error) {
	status, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return consoleLink{}, err
	}
	consoles, err := orderConsoles(status.Members, controller)
	if err != nil {
		return consoleLink{}, err
	}
	secret, err := tokentext.New()
	if err != nil {
		return consoleLink{}, err
	}
	hash := tokentext.Hash(secret)
	created, err := cluster.Console().CreateConsoleLink(ctx, &apiv1.CreateConsoleLinkRequest{
		RequestId: client.NewRequestID(), SecretSha256: hash[:], ReadOnly: readOnly,
	})
	if err != nil {
		return consoleLink{}, err
	}
	var urls []string
	for _, console := range consoles {
		urls = append(urls, console+"/login#"+secret)
	}
	return consoleLink{
		URL: urls[0], OtherURLs: urls[1:],
		User: created.Link.User, Role: roles.Name(created.Link.Role), LoginExpireTime: created.Link.ExpireTime.AsTime(),
	}, nil
}

// orderConsoles returns the distinct URLs of the controllers' consoles: that of the wanted controller first, and those of
// controllers with troubles last.
func orderConsoles(members []*apiv1.Member, wanted string) ([]string, error) {
	members = slices.DeleteFunc(slices.Clone(members), func(m *apiv1.Member) bool { return m.ConsoleUrl == "" })
	if len(members) == 0 {
		return nil, errors.New("no controller serves the console; see --console-listen of muster-controller, and the controllers' logs")
	}
	rank := func(m *apiv1.Member) int {
		switch {
		case m.Name == wanted:
			return 0
		case len(m.Troubles) == 0 && m.Quarantine == "":
			return 1
		}
		return 2
	}
	slices.SortStableFunc(members, func(a, b *apiv1.Member) int { return cmp.Compare(rank(a), rank(b)) })
	if wanted != "" && members[0].Name != wanted {
		return nil, fmt.Errorf("no controller named %q serves the console; `muster cluster status` lists the controllers", wanted)
	}
	var urls []string
	for _, member := range members {
		if !slices.Contains(urls, member.ConsoleUrl) {
			urls = append(urls, member.ConsoleUrl)
		}
	}
	return urls, nil
}

func printConsoleLink(a *cli.App, link consoleLink) error {
	if a.JSON {
		return a.PrintValue(link)
	}
	fmt.Fprintf(a.ErrOut, "Open this link within a minute. It works once, and logs in %s with role %s until %s.\n",
		link.User, link.Role, describe.ISOTime(link.LoginExpireTime))
	if _, err := fmt.Fprintln(a.Out, link.URL); err != nil {
		return err
	}
	if len(link.OtherURLs) > 0 {
		fmt.Fprintln(a.ErrOut, "The same link at the other controllers:")
	}
	for _, url := range link.OtherURLs {
		fmt.Fprintln(a.ErrOut, " ", url)
	}
	return nil
}
