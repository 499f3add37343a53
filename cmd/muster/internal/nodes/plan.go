package nodes

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// PlanCommand is `muster plan`.
func PlanCommand(a *cli.App) *cobra.Command {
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
				return cli.Usagef("plan drain needs one node list, switch or block: %s", c.UseLine())
			}
			t, err := parseTime("--at", at, time.Now())
			if err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(api *client.Client) error {
				answer, err := api.Plan().PlanDrain(c.Context(), &apiv1.PlanDrainRequest{Nodes: args[0], Time: t})
				if err != nil {
					return err
				}
				if err := warnOfPrivateJobs(c.Context(), a, api); err != nil {
					return err
				}
				if a.JSON {
					return a.PrintJSON(answer)
				}
				writeDrain(a, answer, time.Now())
				return nil
			})
		},
	}
	drain.Flags().StringVar(&at, "at", "", "`time` at which the nodes must be empty, for example 2026-11-30T18:00 or +2h (default: now)")
	return cli.Group("plan", "Preview the effect of an operation without performing it", "", drain)
}

func warnOfPrivateJobs(ctx context.Context, a *cli.App, api *client.Client) error {
	cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil || !cluster.GetConfiguration().GetSettings().GetPrivateJobs() {
		return err
	}
	caller, err := api.Tokens().GetCaller(ctx, &apiv1.GetCallerRequest{})
	if err == nil && caller.Role < apiv1.Role_ROLE_OPERATOR {
		fmt.Fprintln(a.ErrOut, "muster: jobs are private, and the estimate counts only those that you may see")
	}
	return err
}

func writeDrain(a *cli.App, d *apiv1.PlanDrainResponse, now time.Time) {
	ends := "1 running job"
	if n := len(d.Running); n != 1 {
		ends = strconv.Itoa(n) + " running jobs"
	}
	fmt.Fprintf(a.Out, "Draining %s stops %s and loses %s GPU-hours.\n", d.NodeList, ends, describe.GPUHours(d.LostGpuS))
	if d.FreeTime != nil {
		fmt.Fprintf(a.Out, "If the jobs are left to finish, the nodes are empty %s, at a cost of %s idle GPU-hours.\n",
			describe.FutureTime(d.FreeTime, now), describe.GPUHours(d.IdleGpuS))
	} else {
		fmt.Fprintln(a.Out, "It is unknown when the nodes would be empty: a job on them has no time limit, or its cleanup is unconfirmed.")
	}
	if d.ReplacedDeadline != nil {
		fmt.Fprintf(a.Out, "The nodes have a deadline %s, which another drain replaces.\n", describe.FutureTime(d.ReplacedDeadline, now))
	}
	for _, j := range d.Running {
		if j.StopMessage != "" {
			fmt.Fprintf(a.Out, "Job %d is stopped %s all the same: %s\n", j.JobId, describe.FutureTime(j.EndTime, now), notation.Printable(j.StopMessage))
		}
	}
	if len(d.Running) > 0 {
		fmt.Fprintln(a.Out)
		t := cli.Table{Header: []string{"JOB", "LOST GPU-HOURS", "ENDS BY ITSELF", "BEGINS AGAIN", "NODES"}, Right: map[int]bool{0: true, 1: true}}
		for _, j := range d.Running {
			again := "waits"
			switch {
			case j.NeverAgain:
				again = "never"
			case j.Moves:
				again = "immediately, on other nodes"
			}
			t.Add(strconv.Itoa(int(j.JobId)), describe.GPUHours(j.LostGpuS), describe.Timestamp(j.EndTime), again, j.NodeList)
		}
		t.Write(a.Out, a.Colour)
	}
	if len(d.Waiting) > 0 {
		fmt.Fprintln(a.Out)
		t := cli.Table{Header: []string{"WAITING JOB", "BEGINS LATER BY"}, Right: map[int]bool{0: true, 1: true}}
		for _, j := range d.Waiting {
			later := value.Elapsed(int64(j.DelayS))
			if j.Stuck {
				later = "unknown"
			}
			t.Add(strconv.Itoa(int(j.JobId)), later)
		}
		t.Write(a.Out, a.Colour)
	}
}

// parseTime reads "+1h30m" or a local date and time, for a flag.
func parseTime(flag, text string, now time.Time) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	at, err := value.OffsetOrDate(text, now)
	if err != nil {
		return nil, cli.Usagef("%s %q: write 2006-01-02T15:04, or +1h30m from now", flag, text)
	}
	return timestamppb.New(at), nil
}
