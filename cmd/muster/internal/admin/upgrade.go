package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/upgrade"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/ops/version"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/client"
)

const siteCommandHelp = `The site's command installs the release on one machine and restarts one daemon there. It runs on this host, with sh and
without a terminal, and gets these variables:

  MUSTER_UPGRADE_DAEMON    controller or agent
  MUSTER_UPGRADE_NAME      the name of the controller or node
  MUSTER_UPGRADE_HOST      the host of its advertised address
  MUSTER_UPGRADE_VERSION   the version that it must report afterwards

The run stops at the first failure and continues there when it is repeated. See docs/operator/upgrades.md.`

func upgradeCommand(a *cli.App) *cobra.Command {
	var goal upgrade.Goal
	c := &cobra.Command{
		Use: "upgrade", Short: "Show every member's version and the next step of a rolling upgrade", Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return withUpgradeState(c.Context(), a, func(_ apiv1connect.ClusterServiceClient, cluster upgrade.Cluster) error {
				if err := level.CheckRunnable(cluster.Level); err != nil {
					return err
				}
				return printUpgrade(a, cluster, goal)
			})
		},
	}
	c.Flags().StringVar(&goal.Version, "to", version.Version, "`version` to upgrade to")
	c.AddCommand(upgradeCheckCommand(a), upgradeRunCommand(a), upgradeRollbackCommand(a), upgradeFinalizeCommand(a))
	return c
}

func withUpgradeState(ctx context.Context, a *cli.App, use func(apiv1connect.ClusterServiceClient, upgrade.Cluster) error) error {
	return a.WithClient(ctx, func(api *client.Client) error {
		cluster, err := upgrade.Observe(ctx, api.Cluster())
		if err != nil {
			return err
		}
		return use(api.Cluster(), cluster)
	})
}

// upgradeReport is the JSON form of `muster cluster upgrade`.
type upgradeReport struct {
	upgrade.Cluster
	Target string `json:"target"`
	// Next is absent if no step is safe; Advice then says why.
	Next   upgrade.Step `json:"next,omitzero"`
	Advice string       `json:"advice"`
}

func printUpgrade(a *cli.App, cluster upgrade.Cluster, goal upgrade.Goal) error {
	step, err := cluster.Next(goal)
	advice := adviseUpgrade(cluster, step, goal.Version)
	if err != nil {
		advice = "wait: " + err.Error()
	}
	if a.JSON {
		return a.PrintValue(upgradeReport{Cluster: cluster, Target: goal.Version, Next: step, Advice: advice})
	}
	t := cli.Table{Header: []string{"MEMBER", "ROLE", "VERSION", "LEVEL", "TROUBLE"}}
	for _, c := range cluster.Controllers {
		t.Add(c.Name, controllerRole(c.Leader, c.Voter), c.Version, strconv.Itoa(int(c.SupportedLevel)), c.Trouble)
	}
	for _, group := range groupAgents(cluster.Agents) {
		t.Add(upgrade.FoldNames(group), "node", group[0].Version, "", group[0].Trouble)
	}
	t.Write(a.Out, a.Colour)
	fmt.Fprintln(a.Out)
	f := &cli.Fields{}
	f.Add("Level", "%d", cluster.Level)
	f.Add("Target", "%s", goal.Version)
	f.Add("Next", "%s", advice)
	f.Write(a.Out)
	return nil
}

// groupAgents collects the agents that have the same version and trouble.
func groupAgents(agents []upgrade.Member) (groups [][]upgrade.Member) {
	for _, agent := range agents {
		at := slices.IndexFunc(groups, func(g []upgrade.Member) bool { return g[0].Version == agent.Version && g[0].Trouble == agent.Trouble })
		if at < 0 {
			at, groups = len(groups), append(groups, nil)
		}
		groups[at] = append(groups[at], agent)
	}
	return groups
}

func adviseUpgrade(cluster upgrade.Cluster, step upgrade.Step, target string) string {
	switch step.Action {
	case upgrade.RestartController:
		return fmt.Sprintf("install %s on controller %s and restart it", target, step.Names())
	case upgrade.TransferLeadership:
		return fmt.Sprintf("run `muster cluster transfer %s`", step.Names())
	case upgrade.RestartAgents:
		return fmt.Sprintf("install %s on %s and restart the agent there", target, step.Names())
	case upgrade.Done:
	}
	advice := "nothing: the upgrade is complete"
	if cluster.Level < cluster.SupportedLevel() {
		advice = fmt.Sprintf("upgrade the login hosts, then run `muster cluster upgrade finalize` to raise the feature level to %d; "+
			"you can roll back until then", cluster.SupportedLevel())
	}
	if len(step.Members) > 0 {
		advice += fmt.Sprintf(". Not up, and still to be upgraded: %s", step.Names())
	}
	return advice
}

func upgradeCheckCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "check CONTROLLER...", Short: "Exit with 0 only if the quorum survives stopping these controllers",
		Args: cli.AtLeastOne("a controller's name"),
		RunE: func(c *cobra.Command, names []string) error {
			return withUpgradeState(c.Context(), a, func(api apiv1connect.ClusterServiceClient, cluster upgrade.Cluster) error {
				var stopping []upgrade.Controller
				for _, name := range names {
					controller, err := cluster.Controller(name)
					if err != nil {
						return err
					}
					stopping = append(stopping, controller)
				}
				if err := cluster.CheckStop(stopping...); err != nil {
					return err
				}
				cluster, err := upgrade.ConfirmProgress(c.Context(), api, cluster)
				if err != nil {
					return err
				}
				if err := cluster.CheckStop(stopping...); err != nil {
					return err
				}
				if a.JSON {
					return a.PrintValue(stopping)
				}
				fmt.Fprintln(a.Out, "Safe to stop: a quorum of healthy voters remains")
				return nil
			})
		},
	}
}

// rollout has the options that `run` and `rollback` share.
type rollout struct {
	goal         upgrade.Goal
	command      string
	wait, settle time.Duration
	sameLevel    bool
}

func rolloutCommand(a *cli.App, r *rollout, c *cobra.Command) *cobra.Command {
	c.Args = cli.NoArguments
	c.RunE = func(c *cobra.Command, _ []string) error { return rollOut(c.Context(), a, r) }
	flags := c.Flags()
	flags.StringVar(&r.command, "command", "", "shell `command` that installs the release on a machine and restarts a daemon")
	flags.IntVar(&r.goal.Batch, "batch", 0, "`number` of agents to restart together, after one has succeeded (default: a tenth of the nodes)")
	flags.DurationVar(&r.wait, "wait", 10*time.Minute, "time limit for one step")
	flags.DurationVar(&r.settle, "settle", 5*time.Second, "how long a restarted member must stay healthy before the next step")
	flags.BoolVar(&r.goal.AllowOutage, "allow-outage", false, "restart the controllers even if the cluster has only one or two")
	return c
}

func upgradeRunCommand(a *cli.App) *cobra.Command {
	r := &rollout{}
	c := rolloutCommand(a, r, &cobra.Command{
		Use: "run --command COMMAND", Short: "Upgrade every controller and agent through a site's command",
		Long: "Upgrade the followers, transfer leadership, upgrade the old leader, and then the agents in batches. Jobs keep running.\n\n" +
			siteCommandHelp,
	})
	c.Flags().StringVar(&r.goal.Version, "to", version.Version, "`version` to upgrade to")
	return c
}

func upgradeRollbackCommand(a *cli.App) *cobra.Command {
	r := &rollout{goal: upgrade.Goal{Rollback: true}}
	c := rolloutCommand(a, r, &cobra.Command{
		Use: "rollback --to VERSION --command COMMAND", Short: "Return to the previous release, before the upgrade is finalized",
		Long: "Return the agents in batches, and then the controllers one by one, to an older release. Jobs keep running.\n\n" + siteCommandHelp,
	})
	c.Flags().StringVar(&r.goal.Version, "to", "", "`version` to return to")
	c.Flags().BoolVar(&r.sameLevel, "same-level", false, "confirm that the older release supports the cluster's feature level")
	return c
}

func (r *rollout) check() error {
	switch {
	case r.command == "":
		return cli.Usagef("--command is required: a shell command that installs the release on $MUSTER_UPGRADE_HOST and restarts the daemon")
	case r.goal.Version == "":
		return cli.Usagef("--to is required: the version as `muster cluster upgrade` shows it")
	case r.goal.Batch < 0 || r.goal.Batch > upgrade.MaxBatch:
		return cli.Usagef("--batch must be between 1 and %d", upgrade.MaxBatch)
	case r.settle < 0 || r.wait <= r.settle:
		return cli.Usagef("--wait (%v) must be longer than --settle (%v), and neither may be negative", r.wait, r.settle)
	}
	return nil
}

func rollOut(ctx context.Context, a *cli.App, r *rollout) error {
	if err := r.check(); err != nil {
		return err
	}
	a.Patient = true
	return withUpgradeState(ctx, a, func(api apiv1connect.ClusterServiceClient, cluster upgrade.Cluster) error {
		if err := level.CheckRunnable(cluster.Level); err != nil && !r.goal.Rollback {
			return err
		}
		if r.goal.Rollback && !r.sameLevel {
			if err := cluster.CheckRollback(r.goal.Version); err != nil {
				return err
			}
		}
		// Fail before the first restart, not at the transfer of leadership, if the caller is no admin.
		if err := checkAdmin(ctx, api); err != nil {
			return err
		}
		driver := upgrade.Driver{API: api, Install: upgrade.ShellInstaller(r.command), Wait: r.wait, Settle: r.settle, Progress: a.ErrOut}
		if err := driver.Run(ctx, r.goal); err != nil {
			return err
		}
		after, err := upgrade.Observe(ctx, api)
		if err != nil {
			return err
		}
		return printUpgrade(a, after, r.goal)
	})
}

// checkAdmin sends a membership change that names no change. Every release refuses it: an admin's as malformed.
func checkAdmin(ctx context.Context, api apiv1connect.ClusterServiceClient) error {
	_, err := api.ChangeMember(ctx, &apiv1.ChangeMemberRequest{})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return err
	}
	return nil
}

func upgradeFinalizeCommand(a *cli.App) *cobra.Command {
	var dryRun bool
	c := &cobra.Command{
		Use: "finalize", Short: "Raise the feature level after an upgrade; this ends the chance to roll back", Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return withUpgradeState(c.Context(), a, func(api apiv1connect.ClusterServiceClient, cluster upgrade.Cluster) error {
				return finalizeUpgrade(c.Context(), a, api, cluster, dryRun)
			})
		},
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "change nothing; only check")
	return c
}

func finalizeUpgrade(ctx context.Context, a *cli.App, api apiv1connect.ClusterServiceClient, cluster upgrade.Cluster, dryRun bool) error {
	if err := cluster.CheckFinalize(); err != nil {
		return err
	}
	if err := cluster.CheckLevelLeft(fsm.MaxLevel); err != nil {
		return err
	}
	target := cluster.SupportedLevel()
	answer := &apiv1.ChangeMemberResponse{}
	outcome := fmt.Sprintf("The feature level is %d, the highest that this release supports", cluster.Level)
	if target > cluster.Level {
		var err error
		answer, err = api.ChangeMember(ctx, &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_RaiseLevel{RaiseLevel: target}, DryRun: dryRun})
		if err != nil {
			return err
		}
		outcome = fmt.Sprintf("Raised the feature level from %d to %d", cluster.Level, target)
		if dryRun {
			outcome = fmt.Sprintf("The feature level can be raised from %d to %d; nothing was changed", cluster.Level, target)
		}
	}
	if a.JSON {
		return a.PrintJSON(answer)
	}
	fmt.Fprintln(a.Out, outcome)
	a.PrintWarnings(answer.Warnings)
	return nil
}
