package main

import (
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/tools/bench/sidebyside"
)

const benchSlurmHelp = `Run the same work on Slurm and on Muster, one cluster at a time, and print how many times better Muster is.
Needs root and Debian's slurm-wlm, munge, libslurm-dev and gcc. A Slurm cluster that this machine belongs to is not used.

Both clusters have 4 declared nodes of 16 CPUs and 8 GPUs on loopback. Slurm has one controller and default scheduler
settings; Muster has three controllers with production timing. The last two columns are of Muster with one controller,
and show what replication costs; no ratio is required of them. Without arguments, all rows are measured:

  srun          srun -N4 -n4 hostname, median of 11 runs
  sinfo         sinfo, median of 30 runs
  short-jobs    an array of 500 jobs that run "true", from submission until the queue is empty
  sbatch        sbatch of a held job, median of 50 runs
  sbatch-loops  2,000 held jobs from 8 loops of sbatch
  squeue        squeue with 2,050 held jobs, median of 9 runs
  api           one held job per API call for 5 s: 8 threads on Slurm's C library, 512 callers on Muster's Go client
  squeue-long   squeue with 100,000 separate held jobs, median of 3 runs; only in the last round, because filling
                Slurm's queue takes minutes

With --json: {"slurm_version", "muster_version", "cpus", "rounds", "quick", "rows": [{"name", "work", "unit", "slurm",
"muster", "slurm_values", "muster_values", "ratio", "required_ratio", "sufficient_rate", "met", "one_controller",
"one_controller_values", "one_controller_ratio"}]}.
Exit code 1 if a required ratio is missed, except with --quick.`

func (a *app) benchSlurmCommand() *cobra.Command {
	options := sidebyside.Options{Progress: func(line string) { fmt.Fprintln(a.errOut, line) }}
	command := &cobra.Command{
		Use: "slurm [ROW…]", Short: "Compare with Slurm on this machine", Long: benchSlurmHelp,
		RunE: func(command *cobra.Command, args []string) error {
			options.Rows = args
			if options.Quick && !command.Flags().Changed("rounds") {
				options.Rounds = 1
			}
			// Neither a closed pipe nor a closed terminal may end the program while a cluster runs.
			signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
			ctx, stop := signal.NotifyContext(command.Context(), syscall.SIGHUP)
			defer stop()
			report, err := sidebyside.Run(ctx, options)
			if err != nil {
				return err
			}
			return a.printComparison(report)
		},
	}
	flags := command.Flags()
	flags.IntVar(&options.Rounds, "rounds", sidebyside.DefaultRounds, "number of `rounds`, each on fresh clusters; the median is reported")
	flags.BoolVar(&options.Quick, "quick", false, "do one round with little work, to check the setup")
	flags.StringVar(&options.SlurmPath, "slurm-path", sidebyside.DefaultSlurmPath, "`directories` of Slurm's and munge's programs, separated by colons")
	flags.StringVar(&options.Bin, "bin", "", "`directory` of the Muster binaries (default: the directory of this program)")
	return command
}

func (a *app) printComparison(report *sidebyside.Report) (err error) {
	if a.json {
		err = a.printValue(report)
	} else {
		err = report.Print(a.out)
	}
	if err != nil {
		return err
	}
	if missed := report.Missed(); len(missed) > 0 {
		fmt.Fprintf(a.errOut, "muster: required ratios missed: %s\n", strings.Join(missed, ", "))
		return &exitError{code: exitFailed}
	}
	return nil
}
