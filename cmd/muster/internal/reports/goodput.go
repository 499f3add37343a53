package reports

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// GoodputCommand is `muster goodput`.
func GoodputCommand(a *cli.App) *cobra.Command {
	var s jobselect.Selection
	var cluster bool
	c := &cobra.Command{
		Use: "goodput [flags] [JOB…]", Short: "Show how much job time was productive and how much was lost to failures",
		Long: `Break down a job's time into useful training, time lost to failures and overhead, and suggest improvements.
Inside a job, JOB defaults to the current job. For one job with roles, also show the usage of each role.

With --cluster or a filter such as --account, print totals in GPU-hours (CPU-hours for jobs without GPUs) over all
matching jobs that the controllers still hold.`,
		Example: "  muster goodput 17\n  muster goodput --account research\n  muster goodput --cluster",
		RunE: func(c *cobra.Command, args []string) error {
			chosen := cluster || s.HasFlagBesidesNodes() || s.Nodes != ""
			if cluster && len(args) > 0 {
				return cli.Usagef("--cluster selects all jobs: omit %s", strings.Join(args, " "))
			}
			if len(args) == 0 && !chosen {
				job, err := jobselect.FindJobOrCurrent(a, c, nil)
				if err != nil {
					return cli.Usagef("goodput needs job ids or a filter (--account, --user, --cluster …): %s", c.UseLine())
				}
				args = []string{strconv.Itoa(int(job))}
			}
			filter, err := jobselect.MakeFilter(c.Context(), a, s, args)
			if err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(api *client.Client) error {
				answer, err := api.Goodput().GetGoodput(c.Context(), &apiv1.GetGoodputRequest{Filter: filter, SumOnly: cluster && !a.JSON})
				if err != nil {
					return err
				}
				if a.JSON {
					return a.PrintJSON(answer)
				}
				if err := printGoodput(a, answer, filter.JobIds); err != nil || len(answer.Jobs) != 1 || len(filter.JobIds) != 1 {
					return err
				}
				return printRoleUsage(c.Context(), a, api, answer.Jobs[0].JobId)
			})
		},
	}
	s.AddFlags(c.Flags())
	c.Flags().BoolVar(&cluster, "cluster", false, "report on all jobs in the cluster")
	return c
}

// printGoodput writes one job in full, several as a table, and a sum.
func printGoodput(a *cli.App, answer *apiv1.GetGoodputResponse, named []uint32) error {
	if len(named) == 1 && len(answer.Jobs) == 0 {
		return fmt.Errorf("there is no job %d: it was never submitted, or it is older than the cluster's history", named[0])
	}
	if len(answer.Jobs) == 1 && len(named) == 1 {
		printJobGoodput(a, answer.Jobs[0])
		return nil
	}
	if len(answer.Jobs) > 0 {
		t := cli.Table{Header: []string{"JOB", "EFFECTIVE", "USEFUL", "LOST", "PREPARING", "QUEUED", "RESTARTS", "FAILURES"},
			Right: map[int]bool{0: true, 1: true, 2: true, 3: true, 4: true, 5: true, 6: true, 7: true}}
		for _, g := range answer.Jobs {
			t.Add(strconv.Itoa(int(g.JobId)), percent(g.EttrPpm), spent(g.Split.GetUsefulMs()), spent(jobreport.Sum(g.Split, jobreport.Lost)),
				spent(jobreport.Sum(g.Split, jobreport.Overhead)), spent(g.Split.GetQueuedMs()),
				strconv.Itoa(int(g.Restarts)), strconv.Itoa(int(g.HardwareFailures)))
		}
		t.Write(a.Out, a.Colour)
		fmt.Fprintln(a.Out)
	}
	sum := answer.Sum
	f := &cli.Fields{}
	f.Add("Effective training time", "%s", percent(sum.GetEttrPpm()))
	addRecoveries(f, sum)
	f.Write(a.Out)
	fmt.Fprintln(a.Out)
	printSplit(a, sum.GetDeviceSeconds(), "GPU HOURS", describe.GPUHours)
	return nil
}

func printJobGoodput(a *cli.App, g *apiv1.JobGoodput) {
	f := &cli.Fields{}
	f.Add("Job", "%d", g.JobId)
	f.Add("Effective training time", "%s", percent(g.EttrPpm))
	addRecoveries(f, g)
	if g.SaveIntervalMs > 0 {
		f.Add("Saves", "every %s", spent(g.SaveIntervalMs))
	}
	if g.SaveMs > 0 {
		f.Add("Save duration", "%s", describe.Seconds(g.SaveMs))
	}
	if g.BestIntervalMs > 0 {
		f.Add("Optimal save interval", "%s, at a mean time to failure of %s", spent(g.BestIntervalMs), spent(g.MttfS*1000))
	}
	f.Write(a.Out)
	fmt.Fprintln(a.Out)
	printSplit(a, g.Split, "TIME", spent)
	for _, advice := range g.Advice {
		fmt.Fprintf(a.Out, "\n%s\n", advice)
	}
}

// printRoleUsage prints nothing for a job without roles.
func printRoleUsage(ctx context.Context, a *cli.App, api *client.Client, job uint32) error {
	answer, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job})
	if err != nil || len(answer.Job.Spec.Roles) == 0 {
		return err
	}
	t := cli.Table{Header: []string{"ROLE", "NODE HOURS", "CPU HOURS", "GPU HOURS"}, Right: map[int]bool{1: true, 2: true, 3: true}}
	for _, u := range jobreport.UsageByRole(answer.Job.Spec, answer.Attempts, time.Now()) {
		t.Add(strings.Join(u.Names, ", "), fmt.Sprintf("%.2f", u.NodeHours), fmt.Sprintf("%.2f", u.CPUHours), fmt.Sprintf("%.2f", u.GPUHours))
	}
	fmt.Fprintln(a.Out)
	t.Write(a.Out, a.Colour)
	return nil
}

func addRecoveries(f *cli.Fields, g *apiv1.JobGoodput) {
	f.Add("Restarts", "%d", g.GetRestarts())
	if g.GetLocalResumes() > 0 {
		f.Add("  from a local checkpoint", "%d", g.LocalResumes)
	}
	if g.GetResizes() > 0 {
		f.Add("  at another size", "%d", g.Resizes)
	}
	f.Add("Hardware failures", "%d", g.GetHardwareFailures())
	if g.GetReplacements() > 0 {
		f.Add("  that stopped only a group", "%d", g.Replacements)
	}
}

// printSplit writes a split as a table; parts that are 0 are left out.
func printSplit(a *cli.App, s *apiv1.TimeSplit, unit string, form func(uint64) string) {
	parts, all := jobreport.Parts(s)
	t := cli.Table{Header: []string{"PART", unit, "SHARE", ""}, Right: map[int]bool{1: true, 2: true}}
	for _, p := range parts {
		if p.Amount > 0 {
			t.Add(p.Name, form(p.Amount), fmt.Sprintf("%.1f %%", 100*float64(p.Amount)/float64(all)), p.Meaning)
		}
	}
	t.Write(a.Out, a.Colour)
}

func percent(ppm uint32) string { return fmt.Sprintf("%.1f %%", float64(ppm)/10_000) }

// spent writes milliseconds as a clock does.
func spent(ms uint64) string { return describe.Duration(time.Duration(ms) * time.Millisecond) }
