package nodes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// PoolsCommand is `muster pools`.
func PoolsCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "pools", Short: "List node pools, and power their nodes up or down", Args: cli.NoArguments,
		Long: "List node pools, and power their nodes up or down. Pools are defined under node_pools in the file for `muster apply`.",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error { return listPools(ctx, a, api) }),
	}
	up := &cobra.Command{
		Use: "up NODE…", Short: "Request machines now; they are released again after the pool's idle time", Args: cli.AtLeastOne("node names"),
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			return powerNodes(ctx, a, names, apiv1.PowerAction_POWER_ACTION_UP, "Powering up")
		}),
	}
	var whenIdle bool
	down := &cobra.Command{
		Use: "down NODE…", Short: "Release the machines of idle nodes", Args: cli.AtLeastOne("node names"),
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			if whenIdle {
				return powerNodes(ctx, a, names, apiv1.PowerAction_POWER_ACTION_DOWN_WHEN_IDLE, "Powering down when idle:")
			}
			return powerNodes(ctx, a, names, apiv1.PowerAction_POWER_ACTION_DOWN, "Powering down")
		}),
	}
	down.Flags().BoolVar(&whenIdle, "when-idle", false, "drain busy nodes and release them once their jobs have ended, instead of refusing them")
	resume := &cobra.Command{
		Use: "resume MACHINE…", Short: "Let drained Kubernetes machines have pods again", Args: cli.AtLeastOne("machine names"),
		RunE: a.Connected(func(ctx context.Context, api *client.Client, names []string) error {
			return resumeMachines(ctx, a, api, names)
		}),
	}
	c.AddCommand(up, down, resume)
	return c
}

func listPools(ctx context.Context, a *cli.App, api *client.Client) error {
	answer, err := api.Pools().ListPools(ctx, &apiv1.ListPoolsRequest{})
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(answer)
	}
	t := cli.Table{
		Header: []string{"POOL", "PROVIDER", "SHAPE", "MIN", "MAX", "UP", "BUSY", "STARTING", "STOPPING", "OFF", "STATUS"},
		Right:  map[int]bool{3: true, 4: true, 5: true, 6: true, 7: true, 8: true, 9: true},
	}
	var alarms []string
	if slices.ContainsFunc(answer.Pools, func(summary *apiv1.PoolSummary) bool { return summary.Stopping > 0 }) {
		cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{}) // Only the leader knows of stops that fail.
		if err != nil {
			return err
		}
		alarms = cluster.Scheduler.GetAlarms()
	}
	for _, summary := range answer.Pools {
		t.Add(poolRow(summary, alarms)...)
	}
	t.Write(a.Out, a.Colour)
	printDrainedMachines(a, answer.DrainedMachines)
	return nil
}

func printDrainedMachines(a *cli.App, machines []*apiv1.DrainedMachine) {
	if len(machines) == 0 {
		return
	}
	fmt.Fprintln(a.Out, "\nThese machines get no pods until `muster pools resume MACHINE`:")
	t := cli.Table{Header: []string{"MACHINE", "DRAINED AS", "SINCE", "BY", "REASON"}}
	for _, machine := range machines {
		t.Add(machine.Name, machine.Node, describe.Timestamp(machine.Time), machine.DrainedBy, machine.Message)
	}
	t.Write(a.Out, a.Colour)
}

func resumeMachines(ctx context.Context, a *cli.App, api *client.Client, names []string) error {
	answer, err := api.Pools().PowerNodes(ctx, &apiv1.PowerNodesRequest{
		RequestId: client.NewRequestID(), Names: names, Action: apiv1.PowerAction_POWER_ACTION_RESUME_MACHINES,
	})
	if err != nil {
		return err
	}
	return a.ReportChange(answer, answer.Refusals, func() {
		if len(answer.Refusals) == 0 {
			fmt.Fprintln(a.Out, "Resumed", strings.Join(names, ", "))
		}
	})
}

func poolRow(summary *apiv1.PoolSummary, alarms []string) []string {
	pool := summary.Pool
	row := []string{pool.Name, providerName(pool), describeShape(pool.Shape)}
	for _, count := range []uint32{pool.MinNodes, pool.MaxNodes, summary.Up, summary.Busy, summary.Starting, summary.Stopping, summary.Down} {
		row = append(row, strconv.Itoa(int(count)))
	}
	return append(row, describePoolStatus(summary, alarms))
}

func providerName(pool *apiv1.NodePool) string {
	switch pool.Provider.(type) {
	case *apiv1.NodePool_Programs:
		return "programs"
	case *apiv1.NodePool_Kubernetes:
		return "kubernetes"
	case *apiv1.NodePool_Local:
		return "local"
	}
	return "unknown"
}

// describeShape writes a shape as Slurm writes TRES: "cpu=8,mem=64G,gpu:h100=8".
func describeShape(shape *apiv1.NodeShape) string {
	text := fmt.Sprintf("cpu=%d,mem=%s", shape.GetCpus(), config.FormatMemory(shape.GetMemoryMb()))
	if shape.GetGpus() > 0 {
		text += fmt.Sprintf(",%s=%d", strings.TrimSuffix("gpu:"+shape.GpuType, ":"), shape.Gpus)
	}
	return text
}

func describePoolStatus(summary *apiv1.PoolSummary, alarms []string) string {
	var problems []string
	if failure := nodestatus.FindStopFailure(alarms, summary.Pool.Name); failure != "" {
		if summary.Pool.GetPrograms() != nil {
			failure = "the suspend program fails and must be corrected: " + failure
		}
		problems = append(problems, failure)
	}
	switch status := summary.Status; {
	case summary.BackingOff:
		problems = append(problems, fmt.Sprintf("backing off until %s after failure %d: %s", describe.Timestamp(status.RetryTime), status.Failures, status.FailureMessage))
	case status.GetFailures() > 0:
		problems = append(problems, "the last request failed: "+status.FailureMessage)
	}
	return cmp.Or(strings.Join(problems, "; "), "ok")
}

func powerNodes(ctx context.Context, a *cli.App, names []string, action apiv1.PowerAction, done string) error {
	return a.WithClient(ctx, func(api *client.Client) error { return changePower(ctx, a, api, names, action, done) })
}

func changePower(ctx context.Context, a *cli.App, api *client.Client, names []string, action apiv1.PowerAction, done string) error {
	// The lists only refine the output. PowerNodes reports a wrong name, and whatever else fails here.
	before, _ := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
	answer, err := api.Pools().PowerNodes(ctx, &apiv1.PowerNodesRequest{RequestId: client.NewRequestID(), Names: names, Action: action})
	if err != nil {
		return err
	}
	return a.ReportChange(answer, answer.Refusals, func() {
		after, _ := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
		untouched := withoutSuspendedAgain(before.GetNodes(), after.GetNodes())
		printPowerChange(a, done, names, findUnchangedNodes(untouched, action), answer.Refusals)
	})
}

// withoutSuspendedAgain leaves out the powered-down nodes whose power state has changed since: after a restore they may have had a machine.
func withoutSuspendedAgain(before, after []*apiv1.Node) []*apiv1.Node {
	since := map[uint32]time.Time{}
	for _, node := range after {
		since[node.Number] = node.Power.GetSince().AsTime()
	}
	return slices.DeleteFunc(before, func(node *apiv1.Node) bool {
		return node.Power.GetState() == apiv1.PowerState_POWER_STATE_DOWN && since[node.Number].After(node.Power.GetSince().AsTime())
	})
}

// findUnchangedNodes returns, by power state, the names of the nodes that are already where an action would take them.
func findUnchangedNodes(nodes []*apiv1.Node, action apiv1.PowerAction) map[apiv1.PowerState][]string {
	wantsUp := action == apiv1.PowerAction_POWER_ACTION_UP
	unchanged := map[apiv1.PowerState][]string{}
	for _, node := range nodes {
		state := node.Power.GetState()
		isUp := state == apiv1.PowerState_POWER_STATE_UP || state == apiv1.PowerState_POWER_STATE_STARTING
		if isUp == wantsUp {
			unchanged[state] = append(unchanged[state], node.Spec.GetName())
		}
	}
	return unchanged
}

var powerStateWords = map[apiv1.PowerState]string{
	apiv1.PowerState_POWER_STATE_DOWN:     "powered down",
	apiv1.PowerState_POWER_STATE_STARTING: "powering up",
	apiv1.PowerState_POWER_STATE_UP:       "up",
	apiv1.PowerState_POWER_STATE_STOPPING: "powering down",
}

func printPowerChange(a *cli.App, done string, names []string, unchanged map[apiv1.PowerState][]string, refusals []*apiv1.ErrorDetail) {
	isUnchanged := map[string]bool{}
	for _, state := range slices.Sorted(maps.Keys(unchanged)) {
		fmt.Fprintf(a.Out, "Already %s: %s\n", powerStateWords[state], notation.Fold(unchanged[state]))
		for _, name := range unchanged[state] {
			isUnchanged[name] = true
		}
	}
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return isUnchanged[name] })
	if len(others) == 0 {
		return
	}
	if changed := describeChangedNodes(others, refusals); changed != "" {
		fmt.Fprintln(a.Out, done, changed)
	}
}

// powerMarks returns what the state of a pool's node does not say.
func powerMarks(n *apiv1.Node) []string {
	switch {
	case nodestatus.IsPoweredOff(n) && n.Drain:
		return []string{"drained"}
	case !nodestatus.IsPoweredOff(n) && n.Power.GetReleaseWhenIdle():
		return []string{"powers down when idle"}
	}
	return nil
}

// describePower names a node's pool, and says since when and why the node has its power state; "" for a node of no pool.
func describePower(power *apiv1.NodePower) string {
	cause := nodestatus.DescribePowerCause(power)
	if cause == "" {
		return power.GetPool()
	}
	return fmt.Sprintf("%s (%s, %s)", power.Pool, cause, describe.Timestamp(power.Since))
}
