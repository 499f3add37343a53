package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/internal/firstgc"
	"github.com/muster-hpc/muster/cmd/muster/internal/access"
	"github.com/muster-hpc/muster/cmd/muster/internal/admin"
	"github.com/muster-hpc/muster/cmd/muster/internal/backups"
	"github.com/muster-hpc/muster/cmd/muster/internal/checkpoints"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/containers"
	"github.com/muster-hpc/muster/cmd/muster/internal/drill"
	"github.com/muster-hpc/muster/cmd/muster/internal/environment"
	"github.com/muster-hpc/muster/cmd/muster/internal/hosts"
	"github.com/muster-hpc/muster/cmd/muster/internal/install"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobs"
	"github.com/muster-hpc/muster/cmd/muster/internal/nodes"
	"github.com/muster-hpc/muster/cmd/muster/internal/policies"
	"github.com/muster-hpc/muster/cmd/muster/internal/reports"
	"github.com/muster-hpc/muster/cmd/muster/internal/roles"
	"github.com/muster-hpc/muster/cmd/muster/internal/tools"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/version"
	"github.com/muster-hpc/muster/rpc/agentsocket"
)

func main() {
	store.Main() // does not return in the child process that looks at checkpoints
	replica.CheckFilesMain()
	firstgc.Postpone()
	clustertime.Inherit(agentsocket.DefaultPath())
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	a := &cli.App{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr, Colour: term.IsTerminal(int(os.Stdout.Fd())) && os.Getenv("NO_COLOR") == ""}
	code := a.Execute(ctx, newRoot(a), os.Args[1:])
	stop()
	os.Exit(code)
}

const rootHelp = `Muster is a Slurm-compatible workload manager for AI training. Its replicated control plane survives the loss of machines.

Exit codes: 0 success, 1 refused or failed, 2 usage error, 3 cluster unreachable or outcome unknown.
With --json, results are printed as the API's JSON messages; streams (events) print one object per line.`

func newRoot(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use: "muster", Short: "Submit and manage jobs on a Muster cluster", Long: rootHelp,
		SilenceErrors: true, SilenceUsage: true, Args: cli.NoArguments, RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	root.CompletionOptions.HiddenDefaultCmd = true
	a.AddFlags(root.PersistentFlags())
	group := func(id, title string, constructors ...func(*cli.App) *cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title})
		for _, newCommand := range constructors {
			c := newCommand(a)
			c.GroupID = id
			root.AddCommand(c)
		}
	}

	group("jobs", "Jobs (for users):",
		jobs.SubmitCommand, jobs.RunCommand,
		jobs.ListCommand, jobs.ShowCommand, jobs.WhyCommand, jobs.EventsCommand, jobs.LogsCommand, jobs.OutputCommand,
		jobs.CancelCommand, jobs.HoldCommand, jobs.ReleaseCommand, jobs.RequeueCommand, roles.Command, containers.Command)
	group("recovery", "Checkpoints and recovery (for users):",
		checkpoints.Command, checkpoints.HeartbeatCommand, checkpoints.NoticeCommand, jobs.RestartCommand, jobs.ReplaceCommand,
		policies.Command, drill.Command, reports.GoodputCommand, reports.UsageCommand, reports.PostmortemCommand, reports.FailuresCommand)
	group("access", "Access from outside the cluster (for users):",
		access.ConsoleCommand, access.TokenCommand, access.LoginCommand, access.LogoutCommand, access.WhoamiCommand)
	group("slurm", "Inside a Slurm cluster (for users):", install.StartCommand, install.AttachCommand, install.BugReportCommand, install.StartMemberCommand)
	group("cluster", "Cluster administration (for operators):",
		nodes.Command, nodes.PoolsCommand, nodes.PlanCommand,
		admin.ClusterCommand, admin.ApplyCommand, admin.WebhookCommand, admin.AuditCommand,
		environment.Command, backups.Command, install.DoctorCommand, access.RESTCommand)
	group("hosts", "Installation and hosts (for operators):",
		install.InitCommand, install.JoinCommand, install.HostCommand, install.ImportCommand, install.LinksCommand, install.PAMCheckCommand,
		hosts.Command, hosts.JoinTokenCommand, hosts.CertsCommand)
	group("tools", "Development and testing:",
		tools.DevCommand, tools.BenchCommand, tools.SimulateCommand, versionCommand)
	return root
}

func versionCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: cli.NoArguments,
		RunE: func(*cobra.Command, []string) error {
			if a.JSON {
				return a.PrintValue(map[string]string{"version": version.Version, "slurm": version.Slurm})
			}
			fmt.Fprintf(a.Out, "muster %s (speaks Slurm %s)\n", version.Version, version.Slurm)
			return nil
		},
	}
}
