package tools

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster-bench/request"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

const (
	// defaultRounds is the smallest number whose median ignores one disturbed round.
	defaultRounds = 3
	// defaultSlurmPath is not the caller's PATH, where sbatch is likely to be Muster's.
	defaultSlurmPath = "/usr/bin:/usr/sbin"
)

const benchHelp = `Run benchmarks. Each starts its own local cluster, by default of 3 controllers and 4 nodes.

  submit       durable submissions per second, with 1 and with 100 jobs per request
  throughput   1,000 jobs that each run "true", from submission until the last one ends
  launch       sbatch and srun latency on an idle cluster, from exec to exit
  list         squeue and scontrol latency and controller memory with 100,000 pending jobs
  failover     time from SIGKILL of the leader to the next acknowledged submission
  checkpoints  scan of 1,000 checkpoints of 64 files: first scan, rescan, and after a new checkpoint (no cluster)
  all          all of the above (the default)

These take minutes and run only when named:

  queue        --jobs pending jobs of 32 users: submission rate compared with a short queue, one scheduling pass, time
               to the first placement after the leader is killed, and the controllers' peak memory
  queue-distinct
               the same with jobs that each have their own script, directory and resource request
  backup       --jobs held jobs: time of a backup under load, submission rate during it compared with before and
               after, and time of a restore until the restored controller answers
  history      --archived finished jobs on one controller: sacct -j compared with 1,000 jobs, sacct for one user's day,
               memory and restart time compared with a tenth of the jobs, and the rate at which jobs are archived
  steady       full load for --minutes; counts leader elections
  wide         one task on each of --nodes declared nodes (100 per process), started by srun and by a batch script on
               --batch-nodes nodes: time per stage, to the last exec and to all exit codes; start skew; CPU per component.
               With --simulated: srun on --nodes simulated agents, and the restart of a --requeue job after a node fails:
               CPU of the leader and of srun. Each agent has its own certificate, connection and port, and starts no process.
               Above 1,024 nodes it has no standby connection and calls no witness
  plan         scheduler CPU time with 10,000 nodes of 8 GPUs and 10,000 pending jobs: a plain pass, a pass with 100
               backfill reservations, a pass after a job ends, and a pass over 1,000,000 jobs
  agents       --agents simulated agents, each with its own certificate, TLS connections and a job with --requeue: CPU per
               agent-minute, memory and log entries; then three leaders and all controllers are killed: leases and attempts lost
  output       --ranks tasks on 4 nodes each write --bytes through srun --label, and every byte is verified: throughput
               and peak memory of agents, supervisors, controllers and srun
  container    a step in a cached small image, and in one of --bytes, compared with a plain step; needs mksquashfs and a runtime
  telemetry    submission rate with metrics and traces scraped and exported, compared with OTEL_SDK_DISABLED; time of a
               scrape with 10,000 busy nodes and --pending jobs, compared with an empty cluster
  pollers      200 API clients, of many users or of one, each list 10,000 jobs every 5 s as protobuf or JSON: by what
               factor another user's submissions slow down, in rate and in mean latency, and how long the listings take
  console      --agents simulated nodes and --pending jobs: time until Chromium has drawn each page of the web console,
               and the submission rate with 50 open consoles compared with none; needs chromium

The machine is measured first, because figures from different machines are comparable only as ratios.
With --json: {"machine": {"cpus", "fsync_ms", "fork_exec_ms", "http_echo_per_second"}, "figures": [{"benchmark", "name", "unit",
"median", "values", "target", "higher_is_better", "met", "no_target"}]}. Exit code 1 if a target is missed.`

// BenchCommand is `muster bench`.
func BenchCommand(a *cli.App) *cobra.Command {
	var o request.Benchmarks
	c := &cobra.Command{
		Use: "bench [NAME…]", Short: "Benchmark a local cluster", Long: benchHelp,
		RunE: func(_ *cobra.Command, args []string) error {
			o.Names = args
			return execBench(request.Request{JSON: a.JSON, Benchmarks: o})
		},
	}
	c.Flags().IntVar(&o.Repeat, "repeat", 3, "number of `runs` per benchmark; the median is reported")
	c.Flags().IntVar(&o.Clients, "clients", 256, "concurrent `clients` (submit, steady, backup, console)")
	c.Flags().IntVar(&o.Seconds, "seconds", 5, "`seconds` per run (submit, pollers, telemetry, console) or baseline (backup)")
	c.Flags().IntVar(&o.Pending, "pending", 100_000, "number of pending `jobs` (list, telemetry, console)")
	c.Flags().IntVar(&o.Jobs, "jobs", 1_000_000, "number of job `records` (backup, queue)")
	c.Flags().IntVar(&o.Archived, "archived", 5_000_000, "number of finished `jobs`, about 1.5 KB of disk each (history)")
	c.Flags().IntVar(&o.Minutes, "minutes", 10, "duration in `minutes` (steady)")
	c.Flags().IntVar(&o.Nodes, "nodes", 1000, "number of declared or simulated `nodes` (wide)")
	c.Flags().IntVar(&o.BatchNodes, "batch-nodes", 500, "number of `nodes` for the batch script (wide)")
	c.Flags().BoolVar(&o.Simulated, "simulated", false, "launch on simulated agents, and restart a job on them (wide)")
	c.Flags().IntVar(&o.Agents, "agents", 10_000, "number of virtual `agents` (agents, console)")
	c.Flags().BoolVar(&o.Idle, "idle", false, "run no jobs on the simulated nodes (agents)")
	c.Flags().IntVar(&o.Stretch, "stretch", 1, "`factor` for the lease and fence window, for a machine with too few cores (agents, wide --simulated)")
	c.Flags().IntVar(&o.Ranks, "ranks", 64, "number of `tasks` (output)")
	c.Flags().StringVar(&o.Bytes, "bytes", "100M", "`size` of each task's output (output) or of the large image (container), where M means MiB")
	c.Flags().StringVar(&o.Screenshots, "screenshots", "", "existing `directory` for a PNG of each page (console)")
	c.Flags().StringVar(&o.Bin, "bin", "", "`directory` of the Muster binaries (default: the directory of this program)")
	c.AddCommand(benchGrowthCommand(a), benchSlurmCommand(a))
	return c
}

const benchGrowthHelp = `Time each feature through each interface, at a usual size and at ten times that. Each case starts a fresh cluster of one
controller and 4 nodes for each size. Needs bash, curl, jq, GNU time, and python3 with muster_client.
Without arguments, all cases are measured, which takes about five minutes:

  jobs, long-queue, blocked-jobs, submissions, nodes, elements, waiters, dependencies, singleton, short-jobs, history,
  outputs, logs, steps, reservations, accounts, partitions, checkpoints, saves

The targets of a cell are: at most 13 times the time and memory at the large size, under 200 MiB in the client, under
250 ms for an unrelated sbatch, and no lost lease.

With --json: {"seed", "scale", "rows": [{"case", "cell", "via", "size", "muster", "slurm", "time_ratio", "memory_ratio",
"exception", "missed"}]}. "muster" and "slurm" have for each size {"wall_ms", "client_cpu_ms", "client_mib",
"controller_cpu_ms", "controller_mib", "sbatch_ms", "lost_leases", "error"}. Exit code 1 if a cell fails or misses a target.`

func benchGrowthCommand(a *cli.App) *cobra.Command {
	var options request.Growth
	command := &cobra.Command{
		Use: "growth [CASE…]", Short: "Measure how each feature's cost grows with its input", Long: benchGrowthHelp,
		RunE: func(_ *cobra.Command, args []string) error {
			options.Cases = args
			return execBench(request.Request{JSON: a.JSON, Growth: &options})
		},
	}
	flags := command.Flags()
	flags.Uint16Var(&options.Seed, "seed", 1, "`number` from which the inputs are drawn, up to 65535")
	flags.Float64Var(&options.Scale, "scale", 1, "`factor` of at most 1 for the size of every case")
	flags.IntVar(&options.Repeat, "repeat", 1, "number of `runs` of each case; the one with the median time is reported")
	flags.BoolVar(&options.Slurm, "slurm", false, "measure Slurm too; needs root and Debian's slurm-wlm and munge")
	addProgramFlags(command, &options.Bin, &options.SlurmPath)
	return command
}

// addProgramFlags adds the flags that say where Muster's and Slurm's programs are.
func addProgramFlags(command *cobra.Command, bin, slurmPath *string) {
	flags := command.Flags()
	flags.StringVar(slurmPath, "slurm-path", defaultSlurmPath, "`directories` of Slurm's and munge's programs, separated by colons")
	flags.StringVar(bin, "bin", "", "`directory` of the Muster binaries (default: the directory of this program)")
}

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
  muster-jobs   muster jobs on that queue, against Slurm's squeue
  api           one held job per API call for 5 s: 8 threads on Slurm's C library, 512 callers on Muster's Go client
  squeue-long   squeue with 100,000 separate held jobs, median of 3 runs; only in the last round, because filling
                Slurm's queue takes minutes

With --json: {"slurm_version", "muster_version", "cpus", "rounds", "quick", "rows": [{"name", "work", "unit", "slurm",
"muster", "slurm_values", "muster_values", "ratio", "required_ratio", "sufficient_rate", "met", "one_controller",
"one_controller_values", "one_controller_ratio"}]}.
Exit code 1 if a required ratio is missed, except with --quick.`

func benchSlurmCommand(a *cli.App) *cobra.Command {
	var options request.Comparison
	command := &cobra.Command{
		Use: "slurm [ROW…]", Short: "Compare with Slurm on this machine", Long: benchSlurmHelp,
		RunE: func(command *cobra.Command, args []string) error {
			options.Rows = args
			if options.Quick && !command.Flags().Changed("rounds") {
				options.Rounds = 1
			}
			return execBench(request.Request{JSON: a.JSON, Comparison: &options})
		},
	}
	flags := command.Flags()
	flags.IntVar(&options.Rounds, "rounds", defaultRounds, "number of `rounds`, each on fresh clusters; the median is reported")
	flags.BoolVar(&options.Quick, "quick", false, "do one round with little work, to check the setup")
	addProgramFlags(command, &options.Bin, &options.SlurmPath)
	return command
}

// execBench replaces this process with muster-bench, which so gets its signals and decides its exit code. It returns only on failure.
func execBench(r request.Request) error {
	program, err := cli.SiblingPath("muster-bench")
	if err != nil {
		return err
	}
	encoded, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode the request: %w", err)
	}
	err = syscall.Exec(program, []string{program, request.Command, string(encoded)}, os.Environ())
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the benchmarks need %s: install muster-bench beside muster, or run `make build` in a checkout", program)
	}
	return fmt.Errorf("run %s: %w", program, err)
}
