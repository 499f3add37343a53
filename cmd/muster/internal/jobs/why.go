package jobs

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/cmd/muster/internal/roles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// WhyCommand is `muster why`.
func WhyCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "why JOB", Short: "Explain why a job is pending, when it should start, and what would start it sooner",
		Long: `Explain why a job is pending: what each group of eligible nodes lacks, which jobs must finish there, and the expected
start time. Then list changes that would start the job sooner. Each change is tested separately against the current schedule.
For a running batch job, say whether it would start again after a restart. For a job with roles, say why each is not ready.`,
		RunE: jobselect.OnJob(a, func(ctx context.Context, api *client.Client, job uint32) error {
			answer, err := api.Plan().ExplainJob(ctx, &apiv1.ExplainJobRequest{JobId: job})
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(answer)
			}
			writeWhy(a.Out, job, answer, time.Now())
			roles.AppendRoles(ctx, a, api, job)
			return nil
		}),
	}
}

func writeWhy(w io.Writer, job uint32, answer *apiv1.ExplainJobResponse, now time.Time) {
	reason := strings.ReplaceAll(notation.EnumWord(answer.Reason), "_", " ")
	sentence := cmp.Or(notation.Printable(answer.Sentence), reason)
	fmt.Fprintf(w, "Job %d: %s.\n", job, strings.TrimSuffix(sentence, "."))
	if check := answer.Restart; check.GetCauseMessage() != "" {
		fmt.Fprintf(w, "After a restart it would not start again: %s.\nRemedy: %s.\n", notation.Printable(check.CauseMessage), notation.Printable(check.RemedyMessage))
	} else if check != nil {
		fmt.Fprintln(w, "After a restart it could start again.")
	}
	if answer.Ahead > 0 {
		fmt.Fprintf(w, "%s ahead of it in the queue.\n", jobsWait(answer.Ahead))
	}
	if e := answer.Expected; e != nil {
		if e.StartTime == nil {
			fmt.Fprintln(w, "Expected start: unknown.")
		} else {
			fmt.Fprintf(w, "Expected start: %s on %s in partition %s.\n", describe.FutureTime(e.StartTime, now), e.NodeList, e.Partition)
		}
	}
	if len(answer.Groups) > 0 {
		fmt.Fprintln(w, "\nEligible nodes:")
		for _, g := range answer.Groups {
			fmt.Fprintf(w, "  %s: %s\n", g.NodeList, obstacle(g, now))
		}
	}
	if len(answer.Remedies) > 0 {
		fmt.Fprintln(w, "\nIt would start sooner with:")
		for _, r := range answer.Remedies {
			options := ""
			if r.Options != "" {
				options = " (" + r.Options + ")"
			}
			fmt.Fprintf(w, "  %s%s: %s\n", r.Sentence, options, describe.FutureTime(r.StartTime, now))
		}
	}
}

func jobsWait(n uint32) string {
	if n == 1 {
		return "1 job is"
	}
	return strconv.Itoa(int(n)) + " jobs are"
}

// obstacle says what is missing on a group of nodes, whose it is, and until when.
func obstacle(g *apiv1.MissingNodes, now time.Time) string {
	if g.Sentence == "" {
		return "free now"
	}
	text := notation.Printable(g.Sentence)
	if len(g.JobIds) > 0 {
		const most = 8
		names := make([]string, 0, most)
		for _, id := range g.JobIds[:min(len(g.JobIds), most)] {
			names = append(names, strconv.Itoa(int(id)))
		}
		word := "job "
		if len(g.JobIds) > 1 {
			word = "jobs "
		}
		text += "; " + word + strings.Join(names, ", ")
		if more := len(g.JobIds) - most; more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
	}
	if g.FreeTime != nil {
		text += "; free " + describe.FutureTime(g.FreeTime, now)
	}
	return text
}
