package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/proto/dropped"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// WebhookCommand is `muster webhook`.
func WebhookCommand(a *cli.App) *cobra.Command {
	return cli.Group("webhook", "Deliver job and node events to HTTP endpoints",
		"The leader posts signed events to each webhook, in order and at least once. An admin's webhook gets all events. "+
			"Another user's gets those of that user's jobs, and its URL must be in the setting user_webhook_origins.",
		addWebhookCommand(a), listWebhooksCommand(a), removeWebhookCommand(a), testWebhookCommand(a))
}

// addedWebhook is the JSON of `muster webhook add`.
type addedWebhook struct {
	Name string `json:"name"`
	// Secret is set only if the command generated it.
	Secret string `json:"secret,omitempty"`
}

// chatEvents are those that a person wants to hear of. All events would exceed Slack's one message per second.
// The cluster adds the later types that its feature level has to exactly this selection.
var chatEvents = []string{
	"job.needs_intervention", "job.restarted", "job.quiet", "job.group_stopped", "node.needs_intervention",
}

func addWebhookCommand(a *cli.App) *cobra.Command {
	settings := &apiv1.Webhook{}
	var secretFile, caFile string
	var replace bool
	c := &cobra.Command{
		Use: "add NAME --url URL", Short: "Add a webhook", Args: cli.ExactlyOne("a name"),
		Long: `Add a webhook. Without --secret-file, a signing secret is generated and printed. No command shows it again.

Event types:
  job.submitted, job.placed, job.started, job.completing, job.ended, job.requeued, job.restarted,
  job.suspended, job.resumed, job.held, job.released, job.nodes_changed, job.straggler, job.gpus_idle,
  job.array_ended, job.blocked, job.needs_intervention, job.group_stopped, job.quiet,
  job.recovered, job.ending_soon, job.ended_early,
  node.joined, node.down, node.released, node.drained, node.resumed, node.removed, node.needs_intervention,
  checkpoint.verified, cluster.needs_attention (these two only if they are named)

The default with --chat:
  ` + strings.Join(chatEvents, ", ") + `,
  job.recovered, job.ending_soon, job.ended_early, cluster.needs_attention`,
		Example: "  muster webhook add pipeline --url https://ci.example.org/muster --events job.ended,'node.*'",
		RunE: func(c *cobra.Command, args []string) error {
			settings.Name = args[0]
			if settings.Url == "" {
				return cli.Usagef("webhook add needs --url: %s", c.UseLine())
			}
			if err := loadWebhookFiles(settings, secretFile, caFile); err != nil {
				return err
			}
			for i, eventType := range settings.EventTypes {
				settings.EventTypes[i] = strings.TrimSpace(eventType)
			}
			added := addedWebhook{Name: settings.Name}
			if secretFile == "" {
				added.Secret = newWebhookSecret()
				settings.Secret = added.Secret
			}
			if settings.Chat {
				added.Secret = "" // A chat checks no signature.
				if len(settings.EventTypes) == 0 {
					settings.EventTypes = chatEvents
				}
			}
			return a.WithClient(c.Context(), func(api *client.Client) error {
				request := &apiv1.AddWebhookRequest{RequestId: client.NewRequestID(), Webhook: settings, Replace: replace}
				if _, err := api.Webhooks().AddWebhook(c.Context(), request); err != nil {
					return err
				}
				return printAddedWebhook(a, added)
			})
		},
	}
	flags := c.Flags()
	flags.StringVar(&settings.Url, "url", "", "http or https `URL` to post events to")
	flags.StringSliceVar(&settings.EventTypes, "events", nil, "event `types` to deliver, or job.* or node.* (default: all)")
	flags.BoolVar(&settings.Chat, "chat", false, "post readable messages to an incoming webhook of Slack or Mattermost")
	flags.StringVar(&secretFile, "secret-file", "", "`file` with the signing secret, whsec_BASE64 (default: generate one)")
	flags.StringVar(&caFile, "ca-file", "", "PEM `file` with the receiver's CA (default: the controllers' system CAs)")
	flags.Uint32Var(&settings.MaxBacklog, "max-backlog", 0, "`number` of events that may wait; beyond it, final ones are kept first (default: 10000)")
	flags.BoolVar(&replace, "replace", false, "replace all settings of an existing webhook, the secret included, and keep its backlog")
	return c
}

func loadWebhookFiles(settings *apiv1.Webhook, secretFile, caFile string) (err error) {
	if settings.Secret, err = readOptionalText(secretFile); err != nil {
		return fmt.Errorf("--secret-file: %w", err)
	}
	if settings.CaPem, err = readOptionalText(caFile); err != nil {
		return fmt.Errorf("--ca-file: %w", err)
	}
	return nil
}

// readOptionalText returns a file's text without surrounding blanks; "" for an empty path.
func readOptionalText(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	data, err := smallfile.Read(path, smallfile.MaxCredentialBytes)
	if err != nil {
		return "", err
	}
	text := strings.TrimSpace(strings.ToValidUTF8(string(data), "?"))
	if text == "" {
		return "", fmt.Errorf("%s is empty", path)
	}
	return text, nil
}

func newWebhookSecret() string {
	key := make([]byte, 32)
	rand.Read(key) // It never fails.
	return "whsec_" + base64.StdEncoding.EncodeToString(key)
}

func printAddedWebhook(a *cli.App, added addedWebhook) error {
	if a.JSON {
		return a.PrintValue(added)
	}
	if added.Secret == "" {
		fmt.Fprintf(a.ErrOut, "Added webhook %s.\n", added.Name)
		return nil
	}
	fmt.Fprintf(a.ErrOut, "Added webhook %s. Give its signing secret to the receiver; it is not shown again.\n", added.Name)
	_, err := fmt.Fprintln(a.Out, added.Secret)
	return err
}

func listWebhooksCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List webhooks with their backlogs and failures", Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error {
			answer, err := api.Webhooks().ListWebhooks(ctx, &apiv1.ListWebhooksRequest{})
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(answer)
			}
			printWebhooks(a, answer.Webhooks)
			return nil
		}),
	}
}

func printWebhooks(a *cli.App, webhooks []*apiv1.WebhookInfo) {
	t := cli.Table{Header: []string{"NAME", "STATE", "BACKLOG", "DELIVERED", "DROPPED", "EVENTS", "URL", "USER"}, Right: map[int]bool{2: true, 3: true, 4: true}}
	for _, w := range webhooks {
		settings, status := w.Webhook, w.Status
		t.Add(settings.GetName(), webhookState(status), fmt.Sprintf("%d/%d", status.GetBacklog(), settings.GetMaxBacklog()),
			fmt.Sprint(status.GetDelivered()), fmt.Sprint(status.GetDropped()),
			cmp.Or(strings.Join(settings.GetEventTypes(), ","), "all"), settings.GetUrl(), cmp.Or(w.Owner.GetUser(), "all"))
	}
	t.Write(a.Out, a.Colour)
	for _, w := range webhooks {
		if since := w.Status.GetFailingSince(); since != nil {
			fmt.Fprintf(a.Out, "%s has been failing since %s: %s\n", w.Webhook.GetName(), describe.ISOTime(since.AsTime()), notation.Printable(w.Status.FailureMessage))
		}
		if events := w.Status.GetUnreportedEvents(); len(events) > 0 {
			fmt.Fprintf(a.Out, "%s has dropped %s\n", w.Webhook.GetName(), dropped.Describe(events))
		}
	}
}

func webhookState(status *apiv1.WebhookStatus) string {
	switch {
	case status.GetUnreportedDrops() > 0:
		return "overflowing"
	case status.GetFailingSince() != nil:
		return "failing"
	}
	return "ok"
}

func removeWebhookCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove a webhook and discard its backlog", Args: cli.ExactlyOne("a name"),
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			answer, err := api.Webhooks().RemoveWebhook(ctx, &apiv1.RemoveWebhookRequest{RequestId: client.NewRequestID(), Name: args[0]})
			if err != nil {
				return err
			}
			return a.Report(answer, "Removed webhook %s.\n", args[0])
		}),
	}
}

func testWebhookCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "test NAME", Short: "Post a signed test event to a webhook, without retries", Args: cli.ExactlyOne("a name"),
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			answer, err := api.Webhooks().TestWebhook(ctx, &apiv1.TestWebhookRequest{Name: args[0]})
			if err != nil {
				return err
			}
			if answer.FailureMessage == "" {
				return a.Report(answer, "Webhook %s accepted event %s.\n", args[0], answer.EventId)
			}
			if err := a.Report(answer, ""); err != nil {
				return err
			}
			return fmt.Errorf("the delivery to webhook %s failed: %s", args[0], notation.Printable(answer.FailureMessage))
		}),
	}
}
