package install

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/muster-hpc/muster/cmd/internal/host/personal"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

// StartCommand is `muster start`.
func StartCommand(*cli.App) *cobra.Command {
	var o personal.Options
	var queue personal.SubmitOptions
	var wantsSubmit bool
	var notice, maxWait string
	c := &cobra.Command{
		Use: "start [flags] [SBATCH_OPTION...] [SCRIPT [ARGUMENT...]]", Short: "Run a script under Muster inside a Slurm allocation, without root",
		Long: `Start a cluster of your own on the nodes of a Slurm allocation, and submit SCRIPT to it with --auto-resume.
Options other than the flags below are those of sbatch. The job's output and exit code are passed on.

With --submit, on a login host, ask Slurm for what the script requests plus its --spares. The run continues across time limits
until the script ends or you cancel the Slurm job.

Without --submit, use the present allocation. If that ends first, the job gets its notice and the exit code is 75. The same command
in another allocation continues the run. Without SCRIPT, the cluster runs until a shell exits (on a terminal) or the allocation ends.`,
		Example:            "  muster start --submit --spares=2 train.sbatch\n  salloc -N4 --no-kill muster start",
		DisableFlagParsing: true,
		RunE: func(c *cobra.Command, args []string) (err error) {
			if o.Sbatch, err = takeOwnFlags(c, args); err != nil {
				return cli.Usagef("%v: see `muster start --help`", err)
			}
			if wantsHelp, _ := c.Flags().GetBool("help"); wantsHelp {
				return c.Help()
			}
			if o.Notice, err = parseTime("notice", notice); err != nil {
				return err
			}
			if o.MaxWait, err = parseTime("max-wait", maxWait); err != nil {
				return err
			}
			if err := personal.DeclareOuterSlurm(c.Context()); err != nil {
				return err
			}
			if wantsSubmit {
				queue.Flags = listAllocationFlags(c)
				return exitWith(personal.Submit(c.Context(), o, queue))
			}
			if queue.IsDryRun || c.Flags().Changed("max-allocations") {
				return cli.Usagef("--dry-run and --max-allocations need --submit")
			}
			o.Dir = personal.ExpandDir(o.Dir)
			o.IsInteractive = term.IsTerminal(int(os.Stdin.Fd()))
			code, err := personal.Start(c.Context(), o)
			if code == personal.ExitUnfinished && o.Submission != "" {
				err = errors.Join(err, personal.Continue(c.Context(), o))
			}
			return exitWith(code, err)
		},
	}
	f := c.Flags()
	f.StringVar(&o.Dir, "dir", "", "run `directory` on shared storage, with the cluster's state (default: JOBNAME.muster, or cluster.muster)")
	f.StringVar(&o.ClusterFile, "config", "", "cluster `file` with partitions and settings, for a new run directory")
	f.StringVar(&o.Ports, "ports", "", "TCP ports `LOW-HIGH` on which the nodes can reach each other (default 20000-31999)")
	f.StringVar(&notice, "notice", "5m", "`TIME` before the allocation's limit at which jobs get their notice, at most half of the allocation")
	f.StringVar(&maxWait, "max-wait", "30m", "give the allocation up when the job has been pending or held for this `TIME`")
	f.BoolVar(&wantsSubmit, "submit", false, "queue a Slurm job for the script and its spares, and continue across time limits")
	f.BoolVar(&queue.IsDryRun, "dry-run", false, "with --submit: check the request and print the sbatch command, but submit nothing")
	f.IntVar(&queue.MaxAllocations, "max-allocations", 30, "with --submit: stop an unfinished run after `N` allocations")
	f.StringVar(&o.Submission, "submission", "", "`file` in which --submit has recorded its request")
	f.Lookup("submission").Hidden = true
	return c
}

// listAllocationFlags returns the flags that --submit passes unchanged to the muster start in the allocation.
func listAllocationFlags(c *cobra.Command) (words []string) {
	for _, name := range []string{"config", "ports", "notice", "max-wait"} {
		if flag := c.Flags().Lookup(name); flag.Changed {
			words = append(words, "--"+name+"="+flag.Value.String())
		}
	}
	return words
}

// lacksValue reports whether a word is an option of sbatch whose value is the next word.
func lacksValue(word string) bool {
	table := submit.Sbatch.Table()
	_, _, alone := table.Parse([]string{word})
	_, _, withValue := table.Parse([]string{word, "VALUE"})
	return alone != nil && withValue == nil
}

// takeOwnFlags parses the command's own flags among the leading options, and returns the other words.
func takeOwnFlags(c *cobra.Command, args []string) (others []string, _ error) {
	var own []string
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		name, _, hasValue := strings.Cut(strings.TrimPrefix(args[0], "--"), "=")
		count := 1
		switch flag := c.Flags().Lookup(name); {
		case flag == nil && name != "-h":
			if lacksValue(args[0]) {
				count = min(2, len(args))
			}
			others = append(others, args[:count]...)
		case flag != nil && flag.NoOptDefVal == "" && !hasValue:
			count = min(2, len(args))
			fallthrough
		default:
			own = append(own, args[:count]...)
		}
		args = args[count:]
	}
	return slices.Concat(others, args), c.Flags().Parse(own)
}

func parseTime(flag, text string) (time.Duration, error) {
	seconds, err := recovery.Seconds(text)
	if err != nil {
		return 0, cli.Usagef("--%s=%s: %v", flag, text, err)
	}
	return time.Duration(seconds) * time.Second, nil
}

func exitWith(code int, err error) error {
	if code != 0 {
		return &cli.ExitError{Code: code, Err: err}
	}
	return err
}

// StartMemberCommand is what `muster start` runs on each node.
func StartMemberCommand(*cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "start-member DIR", Short: "Run one node of muster start", Hidden: true, Args: cli.ExactlyOne("a directory"),
		RunE: func(c *cobra.Command, args []string) error { return exitWith(personal.RunMember(c.Context(), args[0])) },
	}
}

// AttachCommand is `muster attach`.
func AttachCommand(*cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "attach DIR [COMMAND [ARGUMENT...]]", Short: "Use the cluster of muster start from a login host",
		Long: `Run COMMAND, or a shell, with the commands of the cluster whose run directory is DIR. When no allocation runs, they see a
read-only copy of its last state.`,
		Example: "  muster attach train.muster squeue\n  muster attach train.muster muster console\n  muster attach train.muster",
		Args:    cli.AtLeastOne("a run directory"),
		RunE: func(c *cobra.Command, args []string) error {
			command := args[1:]
			if len(command) > 0 && command[0] == "--" {
				command = command[1:]
			}
			if len(command) == 0 {
				command = []string{cmp.Or(os.Getenv("SHELL"), "/bin/sh")}
			}
			if err := personal.DeclareOuterSlurm(c.Context()); err != nil {
				return err
			}
			return exitWith(personal.Attach(c.Context(), args[0], command))
		},
	}
	c.Flags().SetInterspersed(false)
	return c
}
