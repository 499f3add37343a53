package tools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/tools/demo"
	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// DevCommand is `muster dev`.
func DevCommand(a *cli.App) *cobra.Command {
	var dir string
	c := cli.Group("dev", "Run a local development cluster",
		`Run a cluster on this machine for experiments, tests, demos and bug reports. Controllers, agents and jobs are real processes
on loopback addresses; only the nodes' hardware is declared instead of detected. Root is not required.`)
	c.PersistentFlags().StringVar(&dir, "dir", os.Getenv("MUSTER_DEV_DIR"), "the cluster's `directory` (default: $MUSTER_DEV_DIR)")
	c.AddCommand(devUp(a, &dir), devStatus(a, &dir), devKill(a, &dir),
		devSignal(a, &dir, "pause", "Pause a process (SIGSTOP)", "paused", (*dev.Cluster).Pause),
		devSignal(a, &dir, "resume", "Resume a paused process (SIGCONT)", "resumed", (*dev.Cluster).Resume),
		devStart(a, &dir), devStop(a, &dir), devReboot(a, &dir), devRejoin(a, &dir),
		devBreak(a, &dir), devMend(a, &dir), devEnv(a, &dir), devLogs(a, &dir), devDown(a, &dir), demoCommand(a))
	return c
}

// withCluster makes the RunE of a command that works on the cluster in --dir.
func withCluster(dir *string, run func(ctx context.Context, cluster *dev.Cluster, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		cluster, err := dev.Open(*dir)
		if err != nil {
			return err
		}
		return run(c.Context(), cluster, args)
	}
}

// settingFlags are the cluster's bounds as flags of dev up, in seconds.
type settingFlags struct {
	lease, fenceWindow, lostAfter, prepareTimeout, killGrace time.Duration
}

func (s *settingFlags) flags(c *cobra.Command) {
	f := c.Flags()
	f.DurationVar(&s.lease, "lease", 0, "node lease duration (default: 10s)")
	f.DurationVar(&s.fenceWindow, "fence-window", 0, "time from lease expiry until self-fencing jobs are killed (default: 5s)")
	f.DurationVar(&s.lostAfter, "lost-after", 0, "time without contact after which a node is declared lost (default: 60s)")
	f.DurationVar(&s.prepareTimeout, "prepare-timeout", 0, "time limit for preparing a node for a job (default: 60s)")
	f.DurationVar(&s.killGrace, "kill-grace", 0, "time between SIGTERM and SIGKILL, in whole seconds (default: 30s)")
}

func (s *settingFlags) settings() (*apiv1.Settings, error) {
	if s.killGrace%time.Second != 0 {
		return nil, cli.Usagef("--kill-grace %v: use whole seconds", s.killGrace)
	}
	for name, d := range map[string]time.Duration{"lease": s.lease, "fence-window": s.fenceWindow, "lost-after": s.lostAfter,
		"prepare-timeout": s.prepareTimeout, "kill-grace": s.killGrace} {
		if d < 0 || d > 24*time.Hour || d%time.Millisecond != 0 {
			return nil, cli.Usagef("--%s %v: use whole milliseconds, at most a day", name, d)
		}
	}
	ms := func(d time.Duration) uint32 { return uint32(d.Milliseconds()) }
	return &apiv1.Settings{
		LeaseMs: ms(s.lease), FenceWindowMs: ms(s.fenceWindow), LostAfterMs: ms(s.lostAfter), PrepareTimeoutMs: ms(s.prepareTimeout),
		KillGraceS: uint32(s.killGrace / time.Second),
	}, nil
}

func devUp(a *cli.App, dir *string) *cobra.Command {
	o := dev.Options{}
	var s settingFlags
	var file string
	c := &cobra.Command{
		Use: "up", Short: "Start a cluster and wait until it is ready", Args: cli.NoArguments,
		Long: `Start a cluster and wait until all controllers are voters and all nodes have joined. Controllers are named c1, c2, … and
nodes n1, n2, … With --pool, the nodes p1, p2, … start when jobs need them and stop after the idle time.

If the directory already holds a cluster, its stopped processes are started; its size and hardware do not change.`,
		Example: "  muster dev up --dir /tmp/m --nodes 8 --gpus 8\n  eval \"$(muster dev env --dir /tmp/m)\"\n  srun -N8 hostname\n" +
			"  muster dev up --dir /tmp/elastic --nodes 0 --pool 8 --idle-time 30s",
		RunE: func(c *cobra.Command, _ []string) (err error) {
			o.Dir = *dir
			if o.Settings, err = s.settings(); err != nil {
				return err
			}
			if file != "" {
				if o.Configuration, err = config.Load(file); err != nil {
					return err
				}
			}
			o.Progress = func(line string) { fmt.Fprintln(a.ErrOut, "muster dev:", line) }
			cluster, resumed, err := dev.Up(c.Context(), o)
			if err != nil {
				if cluster != nil {
					return fmt.Errorf("%w\nSome processes are still running: stop them with `muster dev down --dir %s`", err, cluster.Dir())
				}
				return err
			}
			if resumed {
				fmt.Fprintf(a.ErrOut, "muster dev: %s already holds a cluster; the size and settings flags were ignored\n", cluster.Dir())
			}
			return devReady(c.Context(), a, cluster)
		},
	}
	f := c.Flags()
	f.IntVar(&o.Controllers, "controllers", 3, "`number` of controllers")
	f.IntVar(&o.Nodes, "nodes", 4, "`number` of fixed nodes; may be 0 with a pool")
	f.IntVar(&o.Pool, "pool", 0, "add a pool of at most this `number` of nodes, which exist only while jobs need them")
	f.DurationVar(&o.IdleTime, "idle-time", 0, "time without work after which a node of --pool is released (default: 10m)")
	f.IntVar(&o.AgentsPerProcess, "agents-per-process", 1, "nodes per agent process, for large clusters; nodes that share a process fail together")
	f.IntVar(&o.CPUs, "cpus", 64, "CPUs per node")
	f.IntVar(&o.Threads, "threads-per-core", 0, "hardware threads per core (default 1)")
	f.StringVar(&o.Memory, "memory", "512G", "memory per node")
	f.IntVar(&o.GPUs, "gpus", 8, "GPUs per node")
	f.IntVar(&o.Links, "links", 0, "InfiniBand ports per node")
	f.StringVar(&o.GPUType, "gpu-type", "h100", "GPU type")
	f.StringVar(&o.ImageCacheSize, "image-cache-size", "", "`size` of each node's cache of container images (default 100G)")
	f.StringVar(&o.Topology, "topology", "", "`BLOCKxSWITCH`: nodes per block and blocks per switch, such as 4x2; block and switch names become node features")
	f.StringVar(&o.RebootProgram, "reboot-program", "", "shell `command` that reboots a fixed node, usually 'muster dev reboot $SLURM_NODE_NAME'")
	f.StringVar(&file, "config", "", "initial configuration, a JSON `file` (default: one partition, main, with all nodes)")
	f.StringVar(&o.Bin, "bin", "", "`directory` of the Muster binaries (default: the directory of this program)")
	f.StringVar(&o.Timing, "timing", "development", "controller timeout `profile`: development or production")
	f.BoolVar(&o.Metrics, "metrics", false, "serve every process's metrics on a loopback port, and write DIR/prometheus.yml for them")
	s.flags(c)
	return c
}

// devReady says that the cluster is ready and what to do next.
func devReady(ctx context.Context, a *cli.App, cluster *dev.Cluster) error {
	status, err := cluster.Status(ctx)
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintValue(status)
	}
	fmt.Fprintf(a.Out, "Cluster %s is ready in %s: %s\n\n", status.Cluster, status.Dir, count(status))
	fmt.Fprintf(a.Out, "    eval \"$(muster dev env --dir %s)\"     # point sbatch, srun, squeue and muster at it\n", value.ShellLine(status.Dir))
	fmt.Fprintf(a.Out, "    muster dev kill leader                 # try a controller failover\n")
	if address := status.Processes[0].Metrics; address != "" {
		fmt.Fprintf(a.Out, "    curl http://%s/metrics     # or: prometheus --config.file=%s\n", address, value.ShellLine(filepath.Join(status.Dir, dev.ScrapeConfiguration)))
	}
	fmt.Fprintf(a.Out, "    muster dev down --dir %s\n", value.ShellLine(status.Dir))
	return nil
}

func count(status *dev.Status) string {
	controllers, nodes := 0, 0
	for _, p := range status.Processes {
		if p.Role == localcluster.RoleController {
			controllers++
		}
		nodes += len(p.Nodes)
	}
	return fmt.Sprintf("%d controllers (leader %s), %d nodes", controllers, status.Leader, nodes)
}

func devStatus(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the processes and the leader", Args: cli.NoArguments,
		Long: `Show the processes and the leader. With --json: {"leader","term","cluster","dir","processes":[{"name","role","pid","alive",
"address","paused","raft","answers","voter","index","nodes","sockets","boot_id","pool","log"}]}.`,
		RunE: withCluster(dir, func(ctx context.Context, cluster *dev.Cluster, _ []string) error {
			status, err := cluster.Status(ctx)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintValue(status)
			}
			printStatus(a, status)
			return nil
		}),
	}
}

func printStatus(a *cli.App, status *dev.Status) {
	fmt.Fprintf(a.Out, "%s in %s: leader %s, term %d\n\n", status.Cluster, status.Dir, cmp.Or(status.Leader, "none"), status.Term)
	t := cli.Table{Header: []string{"NAME", "ROLE", "PID", "STATE", "ADDRESS", "NODES"}, Right: map[int]bool{2: true}}
	for _, p := range status.Processes {
		state, pid := "dead", ""
		switch {
		case p.Paused:
			state = "paused"
		case p.Alive && p.Role == localcluster.RoleController && !p.Answers:
			state = "silent"
		case p.Alive && p.Name == status.Leader:
			state = "leads"
		case p.Alive:
			state = "runs"
		}
		if p.Alive {
			pid = strconv.Itoa(p.Pid)
		}
		nodes := ""
		if len(p.Nodes) > 1 {
			nodes = p.Nodes[0] + " … " + p.Nodes[len(p.Nodes)-1]
		}
		if p.Pool != "" {
			nodes = "in pool " + p.Pool
		}
		t.Add(p.Name, p.Role, pid, state, p.Address, nodes)
	}
	t.Write(a.Out, a.Colour)
}

func devKill(a *cli.App, dir *string) *cobra.Command {
	var agentOnly bool
	c := &cobra.Command{
		Use: "kill NAME|leader", Short: "Kill a controller, or a node with all its processes (SIGKILL)", Args: cli.ExactlyOne("a process name, or \"leader\""),
		Long: `Kill a process with SIGKILL. For a node, kill its agent, its supervisors and all tasks, as in a power failure; its next start
counts as a reboot. With --agent-only, kill only the agent and leave the tasks running.
Commands authenticate through the first agent that ran at ` + "`muster dev env`" + `. After you kill it, evaluate that command again.

With --json, print {"name","role","pid","others","at"}, as pause, resume and start do.`,
		RunE: onProcess(a, dir, "killed", func(cluster *dev.Cluster, ctx context.Context, name string) (localcluster.Action, error) {
			before, _ := cluster.Env("") // Kill reports a cluster that cannot be read
			action, err := cluster.Kill(ctx, name, agentOnly)
			if after, _ := cluster.Env(""); err == nil && !slices.Equal(before, after) {
				fmt.Fprintf(a.ErrOut, "Commands authenticated through %s. To use another node, run: eval \"$(muster dev env --dir %s)\"\n", name, value.ShellLine(*dir))
			}
			return action, err
		}),
	}
	c.Flags().BoolVar(&agentOnly, "agent-only", false, "kill only the node's agent")
	return c
}

// onProcess makes the RunE of a command that does something to the process that its argument names.
func onProcess(a *cli.App, dir *string, verb string,
	act func(*dev.Cluster, context.Context, string) (localcluster.Action, error)) func(*cobra.Command, []string) error {
	return withCluster(dir, func(ctx context.Context, cluster *dev.Cluster, args []string) error {
		action, err := act(cluster, ctx, args[0])
		if err != nil {
			return err
		}
		return printAction(a, action, verb)
	})
}

// printAction says what was done to a process.
func printAction(a *cli.App, action localcluster.Action, verb string) error {
	if a.JSON {
		return a.PrintValue(action)
	}
	text := fmt.Sprintf("%s %s", verb, action.Name)
	if action.Pid != 0 {
		text += fmt.Sprintf(" (process %d)", action.Pid)
	}
	if action.Others > 0 {
		text += fmt.Sprintf(" and %d job processes", action.Others)
	}
	_, err := fmt.Fprintln(a.Out, text)
	return err
}

// signalFunc is dev.Cluster.Pause or Resume.
type signalFunc func(c *dev.Cluster, ctx context.Context, name string, whole bool) (localcluster.Action, error)

func devSignal(a *cli.App, dir *string, use, short, verb string, f signalFunc) *cobra.Command {
	var whole bool
	c := &cobra.Command{
		Use: use + " NAME|leader", Short: short, Args: cli.ExactlyOne("a process name, or \"leader\""),
		RunE: onProcess(a, dir, verb, func(cluster *dev.Cluster, ctx context.Context, name string) (localcluster.Action, error) {
			return f(cluster, ctx, name, whole)
		}),
	}
	c.Flags().BoolVar(&whole, "tree", false, "also signal the node's supervisors and tasks")
	return c
}

func devStart(a *cli.App, dir *string) *cobra.Command {
	var bin string
	c := &cobra.Command{
		Use: "start NAME", Short: "Start a stopped process and wait until it is ready", Args: cli.ExactlyOne("a name"),
		RunE: onProcess(a, dir, "started", func(cluster *dev.Cluster, ctx context.Context, name string) (none localcluster.Action, err error) {
			if bin != "" {
				if bin, err = filepath.Abs(bin); err != nil {
					return none, err
				}
			}
			return cluster.Start(ctx, name, bin)
		}),
	}
	c.Flags().StringVar(&bin, "bin", "", "`directory` of another build to use for this process from now on (upgrade or rollback)")
	return c
}

func devStop(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "stop NAME|leader", Short: "Stop a process gracefully (SIGTERM): leadership is transferred and jobs keep running", Args: cli.ExactlyOne("a process name, or \"leader\""),
		RunE: onProcess(a, dir, "stopped", (*dev.Cluster).Stop),
	}
}

func devReboot(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "reboot NAME", Short: "Kill a node with all its processes, and start it as a new boot", Args: cli.ExactlyOne("a name"),
		RunE: onProcess(a, dir, "rebooted", (*dev.Cluster).Reboot),
	}
}

func devRejoin(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "rejoin NAME", Short: "Rebuild a stopped controller: move its state aside and join as a new member", Args: cli.ExactlyOne("a name"),
		RunE: onProcess(a, dir, "rebuilt", (*dev.Cluster).Rejoin),
	}
}

func devEnv(a *cli.App, dir *string) *cobra.Command {
	var node string
	c := &cobra.Command{
		Use: "env", Short: "Print the shell exports that point commands at the cluster", Args: cli.NoArguments,
		Long: `Print shell exports: PATH with the commands, MUSTER_AGENT_SOCKET (of the first node, or of --node), MUSTER_CONTROLLERS and MUSTER_DEV_DIR.
Use it as eval "$(muster dev env --dir DIR)".`,
		RunE: withCluster(dir, func(_ context.Context, cluster *dev.Cluster, _ []string) error {
			variables, err := cluster.Env(node)
			if err != nil {
				return err
			}
			if a.JSON {
				object := map[string]string{}
				for _, v := range variables {
					object[v.Name] = v.Value
				}
				return a.PrintValue(object)
			}
			for _, v := range variables {
				word := value.ShellLine(v.Value)
				if v.Name == "PATH" {
					word += `:"$PATH"`
				}
				fmt.Fprintf(a.Out, "export %s=%s\n", v.Name, word)
			}
			return nil
		}),
	}
	c.Flags().StringVar(&node, "node", "", "`node` whose agent the commands connect to")
	return c
}

func devLogs(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "logs NAME", Short: "Print the log of a process", Args: cli.ExactlyOne("a name"),
		RunE: withCluster(dir, func(_ context.Context, cluster *dev.Cluster, args []string) error {
			path, err := cluster.Log(args[0])
			if err != nil {
				return err
			}
			file, err := os.Open(path)
			if err != nil {
				return fmt.Errorf("open the log of %s: %w", args[0], err)
			}
			defer file.Close()
			_, err = io.Copy(a.Out, file)
			return err
		}),
	}
}

func devDown(a *cli.App, dir *string) *cobra.Command {
	var remove bool
	c := &cobra.Command{
		Use: "down", Short: "Stop the cluster and all its jobs", Args: cli.NoArguments,
		Long: "Stop the cluster and all its jobs, leaving no process behind. Data and logs are kept, and `muster dev up` reuses them.",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := dev.Open(*dir)
			if errors.Is(err, localcluster.ErrNoCluster) { // down already
				fmt.Fprintln(a.ErrOut, "muster dev:", err)
				return nil
			} else if err != nil {
				return err
			}
			if err := cluster.Down(); err != nil {
				return err
			}
			if remove {
				if err := os.RemoveAll(cluster.Dir()); err != nil {
					return fmt.Errorf("the processes stopped, but the directory could not be removed: %w", err)
				}
			}
			return nil
		},
	}
	c.Flags().BoolVar(&remove, "remove", false, "also remove the directory with its data and logs")
	return c
}

func demoCommand(a *cli.App) *cobra.Command {
	o := demo.Options{}
	c := &cobra.Command{
		Use: "demo", Short: "Demonstrate a training job that survives controller and node failures", Args: cli.NoArguments,
		Long: `Start a cluster of 3 controllers and 5 nodes and submit a training job with sbatch. While the job runs, kill the leader twice
and an agent once, which the job does not notice. Then kill one of its nodes: the job resumes from its newest checkpoint on a replacement.
Last, break a network link under a second job: its crash is traced to the link, and the node is repaired.
Takes under two minutes, cleans up afterwards, and fails if a check fails.`,
		RunE: func(c *cobra.Command, _ []string) error {
			o.Out = a.Out
			if dir := c.Flags().Lookup("dir"); dir != nil && dir.Changed {
				o.Dir = dir.Value.String()
			}
			return demo.Run(c.Context(), o)
		},
	}
	c.Flags().StringVar(&o.Script, "script", "", "batch `script` (default: examples/train/train.sbatch of the repository)")
	c.Flags().StringVar(&o.Bin, "bin", "", "`directory` of the Muster binaries (default: the directory of this program)")
	return c
}
