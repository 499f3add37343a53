package tools

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/tools/replay"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

const simulateHelp = `Replay a job trace through this build's scheduler and state machine in virtual time, and report wait times and utilization.
No cluster is contacted, and the same input gives the same result.

The trace is the output of "sacct --parsable2", a file in the Standard Workload Format (SWF), a CSV table with the columns submit, run and gpus, or lines of the form
"TIME sbatch OPTIONS… # run=SECONDS". It may be gzip-compressed. The cluster file is a configuration with a list of nodes,
or with node pools and their boot time; the report then has their node-hours.
See docs/operator/simulator.md for the formats and the fields of --json.`

// SimulateCommand is `muster simulate`.
func SimulateCommand(a *cli.App) *cobra.Command {
	o := replay.Options{}
	c := &cobra.Command{
		Use: "simulate --trace FILE --cluster FILE [flags]", Short: "Simulate the scheduling of a workload trace", Long: simulateHelp,
		Example: "  muster simulate --trace CTC-SP2.swf.gz --cluster ctc.json --textbook --page ctc.html\n" +
			"  muster simulate --trace jobs.csv --cluster gpus.json --mttf 3600h --repair 24h --json",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if o.Trace == "" || o.Cluster == "" {
				return cli.Usagef("simulate needs a workload and a cluster: --trace FILE and --cluster FILE")
			}
			if (o.MTTF > 0) != (o.Repair > 0) {
				return cli.Usagef("--mttf (mean time to failure) and --repair (time to repair) must be given together")
			}
			o.Progress = func(line string) { fmt.Fprintln(a.ErrOut, line) }
			report, err := replay.Run(c.Context(), o)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintValue(report)
			}
			f := &cli.Fields{}
			for _, fact := range replay.Facts(report) {
				f.Add(fact[0], "%s", fact[1])
			}
			f.Write(a.Out)
			return errors.Join(replay.WriteRecordedWaits(a.Out, report), replay.WriteIdleTimes(a.Out, report))
		},
	}
	flags := c.Flags()
	flags.StringVar(&o.Trace, "trace", "", "`file` with the job trace")
	flags.StringVar(&o.Cluster, "cluster", "", "`file` with the cluster's configuration and nodes")
	flags.StringVar(&o.Policy, "policy", "", "`file` with settings that override the cluster's, such as priority weights and preemption")
	flags.StringVar(&o.Limits, "limits", "trace", "job time limits: `trace` (as recorded), exact (the actual run time), or a factor of the run time")
	flags.StringVar(&o.Planner, "planner", "promises", "backfill `policy`: promises (conservative backfill, as on a real cluster), easy or fifo")
	flags.IntVar(&o.Jobs, "jobs", 0, "simulate only the first `number` of jobs")
	flags.DurationVar(&o.MTTF, "mttf", 0, "mean `time` to failure of one node, such as 3600h; 0 disables failures")
	flags.DurationVar(&o.Repair, "repair", 0, "`time` to repair a failed node")
	flags.Uint64Var(&o.Seed, "seed", 1, "random `seed` for node failures")
	flags.DurationSliceVar(&o.IdleTimes, "idle-times", nil, "compare node-hours and waits of the pools for these idle `times`, such as 1m,10m,1h")
	flags.BoolVar(&o.Textbook, "textbook", false, "compare with textbook policies, which count processors only")
	flags.StringVar(&o.Page, "page", "", "write a report with charts to this HTML `file`")
	flags.StringVar(&o.Picture, "picture", "", "write only the charts to this SVG `file`")
	flags.DurationVar(&o.Window, "window", 0, "`time` span of the node chart (default: 3 days)")
	return c
}
