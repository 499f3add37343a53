package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const auditHelp = `Show who changed what, newest first. For operators and admins.

A record has the caller, the credential, the action, the result and the request's fields without secrets. A subject is a kind and a
name, such as job/17, node/n1 or setting/kill_grace_s; a kind alone matches all of its subjects.`

// defaultAuditLimit fills about two screens.
const defaultAuditLimit = 100

// AuditCommand is `muster audit`.
func AuditCommand(a *cli.App) *cobra.Command {
	var since, until string
	var limit uint32
	filter := &apiv1.AuditFilter{}
	c := &cobra.Command{
		Use: "audit", Short: "Show who changed what", Long: auditHelp, Args: cli.NoArguments,
		Example: "  muster audit --since 24h\n  muster audit --subject node/n1\n  muster --json audit --user alice --limit 0",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if filter.Since, err = parseAuditTime("--since", since, time.Now()); err != nil {
				return err
			}
			if filter.Until, err = parseAuditTime("--until", until, time.Now()); err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(api *client.Client) error { return showAudit(c.Context(), a, api, filter, limit) })
		},
	}
	flags := c.Flags()
	flags.StringVar(&since, "since", "", "only from this `time` on: 2006-01-02T15:04, or an age such as 24h")
	flags.StringVar(&until, "until", "", "only before this `time`")
	flags.StringSliceVarP(&filter.Users, "user", "u", nil, "only by these `users`")
	flags.StringSliceVar(&filter.Actions, "action", nil, "only these `actions`, such as cancel_jobs")
	flags.StringSliceVar(&filter.Subjects, "subject", nil, "only about these `subjects`")
	flags.Uint32VarP(&limit, "limit", "n", defaultAuditLimit, "show at most this `number` of records; 0 shows all")
	return c
}

// parseAuditTime reads a local date and time, or an age.
func parseAuditTime(flag, text string, now time.Time) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	if age, err := cli.ParseDurationOrDays(text); err == nil && age >= 0 {
		return timestamppb.New(now.Add(-age)), nil
	}
	at, err := value.OffsetOrDate(text, now)
	if err != nil {
		return nil, cli.Usagef("%s %q: write 2006-01-02, 2006-01-02T15:04, or an age such as 90m, 24h or 7d", flag, text)
	}
	return timestamppb.New(at), nil
}

func showAudit(ctx context.Context, a *cli.App, api *client.Client, filter *apiv1.AuditFilter, limit uint32) error {
	answer, err := fetchAudit(ctx, api.Audit(), filter, limit)
	if err != nil {
		return err
	}
	if unsure := findUnsureMatches(answer.Records, filter.Subjects); len(unsure) > 0 {
		fmt.Fprintf(a.ErrOut, "muster: these records may be about other subjects, because their requests named more than a record holds: %s\n",
			strings.Join(unsure, ", "))
	}
	switch {
	case a.JSON:
		return a.PrintJSON(answer)
	case len(answer.Records) == 0:
		fmt.Fprintln(a.Out, "No audit record matches.")
		if len(filter.Actions)+len(filter.Subjects) > 0 {
			fmt.Fprintln(a.ErrOut, "muster: names must match exactly, such as --action cancel_jobs or --subject job/17; see docs/operator/audit.md")
		}
		return nil
	}
	t := &cli.Table{Header: []string{"NUMBER", "TIME", "USER", "CREDENTIAL", "ACTION", "RESULT", "REQUEST"}, Right: map[int]bool{0: true}}
	for _, record := range answer.Records {
		t.Add(strconv.FormatUint(record.Number, 10), describe.Timestamp(record.Time), record.Principal.GetName(), rpc.DescribeCredential(record.Principal),
			record.Action, describeAuditResult(record), record.Message)
	}
	t.Write(a.Out, a.Colour)
	if answer.NextToken != "" {
		fmt.Fprintln(a.ErrOut, "muster: there may be older records; raise --limit to see them")
	}
	return nil
}

// findUnsureMatches returns the numbers of the records that are listed only because a wanted subject may be among
// their omitted ones.
func findUnsureMatches(records []*apiv1.AuditRecord, wanted []string) (numbers []string) {
	isWanted := func(subject string) bool {
		kind, _, _ := strings.Cut(subject, "/")
		return len(wanted) == 0 || slices.Contains(wanted, subject) || slices.Contains(wanted, kind)
	}
	for _, record := range records {
		if record.OmittedSubjects > 0 && !slices.ContainsFunc(record.Subjects, isWanted) {
			numbers = append(numbers, strconv.FormatUint(record.Number, 10))
		}
	}
	return numbers
}

// fetchAudit joins pages until it has limit records; 0 means all.
func fetchAudit(ctx context.Context, service apiv1connect.AuditServiceClient, filter *apiv1.AuditFilter, limit uint32) (*apiv1.ListAuditRecordsResponse, error) {
	all := &apiv1.ListAuditRecordsResponse{}
	for {
		page := &apiv1.Page{Token: all.NextToken}
		if limit > 0 {
			page.Size = limit - uint32(len(all.Records))
		}
		answer, err := service.ListAuditRecords(ctx, &apiv1.ListAuditRecordsRequest{Filter: filter, Page: page})
		if err != nil {
			return nil, err
		}
		all.Records, all.NextToken, all.Info = append(all.Records, answer.Records...), answer.NextToken, answer.Info
		hasEnough := limit > 0 && len(all.Records) >= int(limit)
		if hasEnough || all.NextToken == "" {
			return all, nil
		}
	}
}

func describeAuditResult(record *apiv1.AuditRecord) string {
	result := notation.EnumWord(record.Result)
	if record.Reason == "" {
		return result
	}
	return result + " (" + record.Reason + ")"
}
