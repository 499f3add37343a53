package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func (a *app) whyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "why JOB", Short: "Explain why a job is pending, when it should start, and what would start it sooner",
		Long: `Explain why a job is pending: what each group of eligible nodes lacks, which jobs must finish there, and the expected
start time. Then list changes that would start the job sooner. Each change is tested separately against the current schedule.`,
		RunE: func(c *cobra.Command, args []string) error {
			return a.atJob(c, args, func(ctx context.Context, api *client.Client, job uint32) error {
				answer, err := api.Plan().ExplainJob(ctx, &apiv1.ExplainJobRequest{JobId: job})
				if err != nil {
					return err
				}
				if a.json {
					return a.printJSON(answer)
				}
				writeWhy(a.out, job, answer, time.Now())
				return nil
			})
		},
	}
}

func writeWhy(w io.Writer, job uint32, answer *apiv1.ExplainJobResponse, now time.Time) {
	reason := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(answer.Reason.String(), "WAIT_REASON_"), "_", " "))
	sentence := value.Safe(answer.Sentence)
	if sentence == "" {
		sentence = reason
	}
	fmt.Fprintf(w, "Job %d: %s.\n", job, strings.TrimSuffix(sentence, "."))
	if answer.Ahead > 0 {
		fmt.Fprintf(w, "%s ahead of it in the queue.\n", jobsWait(answer.Ahead))
	}
	if e := answer.Expected; e != nil {
		if e.StartTime == nil {
			fmt.Fprintln(w, "Expected start: unknown.")
		} else {
			fmt.Fprintf(w, "Expected start: %s on %s in partition %s.\n", when(e.StartTime, now), e.NodeList, e.Partition)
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
			fmt.Fprintf(w, "  %s%s: %s\n", r.Sentence, options, when(r.StartTime, now))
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
	text := value.Safe(g.Sentence)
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
		text += "; free " + when(g.FreeTime, now)
	}
	return text
}

// when writes a time to come; what is over is now.
func when(t *timestamppb.Timestamp, now time.Time) string {
	left := t.AsTime().Sub(now)
	if left < time.Second {
		return "now"
	}
	return fmt.Sprintf("at %s (in %s)", moment(t), value.Elapsed(int64(left.Seconds())))
}

func (a *app) planCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "plan", Short: "Preview the effect of an operation without performing it", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	var at string
	drain := &cobra.Command{
		Use: "drain NODES|SWITCH|BLOCK", Short: "Estimate the cost of taking nodes out of service",
		Long: `Estimate the cost of taking nodes out of service. Nothing is changed. The report shows:

  - the running jobs that would be stopped, and the work each would lose since its last checkpoint
  - the pending jobs that would start later
  - the GPU time that would be idle if the running jobs were left to finish`,
		Example: "  muster plan drain rack12\n  muster plan drain n[1-8] --at +2h",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("plan drain needs one node list, switch or block: %s", c.UseLine())
			}
			t, err := parseTime("--at", at, time.Now())
			if err != nil {
				return err
			}
			api, err := a.open(c.Context())
			if err != nil {
				return err
			}
			defer api.Close()
			answer, err := api.Plan().PlanDrain(c.Context(), &apiv1.PlanDrainRequest{Nodes: args[0], Time: t})
			if err != nil {
				return err
			}
			if a.json {
				return a.printJSON(answer)
			}
			a.writeDrain(answer, time.Now())
			return nil
		},
	}
	drain.Flags().StringVar(&at, "at", "", "`time` at which the nodes must be empty, for example 2026-11-30T18:00 or +2h (default: now)")
	c.AddCommand(drain)
	return c
}

// gpuHours writes GPU-seconds.
func gpuHours(seconds uint64) string { return fmt.Sprintf("%.1f", float64(seconds)/3600) }

func (a *app) writeDrain(d *apiv1.PlanDrainResponse, now time.Time) {
	ends := "1 running job"
	if n := len(d.Running); n != 1 {
		ends = strconv.Itoa(n) + " running jobs"
	}
	fmt.Fprintf(a.out, "Draining %s stops %s and loses %s GPU-hours.\n", d.NodeList, ends, gpuHours(d.LostGpuS))
	if d.FreeTime != nil {
		fmt.Fprintf(a.out, "If the jobs are left to finish, the nodes are empty %s, at a cost of %s idle GPU-hours.\n", when(d.FreeTime, now), gpuHours(d.IdleGpuS))
	} else {
		fmt.Fprintln(a.out, "It is unknown when the nodes would be empty: a job on them has no time limit, or its cleanup is unconfirmed.")
	}
	if len(d.Running) > 0 {
		fmt.Fprintln(a.out)
		t := table{header: []string{"JOB", "LOST GPU-HOURS", "ENDS BY ITSELF", "BEGINS AGAIN", "NODES"}, right: map[int]bool{0: true, 1: true}}
		for _, j := range d.Running {
			again := "waits"
			switch {
			case j.NeverAgain:
				again = "never"
			case j.Moves:
				again = "immediately, on other nodes"
			}
			t.add(strconv.Itoa(int(j.JobId)), gpuHours(j.LostGpuS), moment(j.EndTime), again, j.NodeList)
		}
		t.write(a.out, a.colour)
	}
	if len(d.Waiting) > 0 {
		fmt.Fprintln(a.out)
		t := table{header: []string{"WAITING JOB", "BEGINS LATER BY"}, right: map[int]bool{0: true, 1: true}}
		for _, j := range d.Waiting {
			later := value.Elapsed(int64(j.DelayS))
			if j.Stuck {
				later = "unknown"
			}
			t.add(strconv.Itoa(int(j.JobId)), later)
		}
		t.write(a.out, a.colour)
	}
}
