package nodes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/proto/inventory"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Command is `muster nodes`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "nodes [NODE…]", Short: "List, drain, reboot and remove nodes",
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			return a.WithClient(ctx, func(api *client.Client) error { return listNodes(ctx, a, api, names) })
		}),
	}
	var reason, within string
	var gpus []string
	change := func(use, short, verb string, needsReason bool, set func(*apiv1.UpdateNodesRequest)) *cobra.Command {
		sub := &cobra.Command{Use: use + " NODE…", Short: short, Args: cli.AtLeastOne("node names")}
		sub.RunE = cli.OnHosts(func(ctx context.Context, names []string) (err error) {
			if needsReason && reason == "" {
				return cli.Usagef("nodes %s needs --reason, which is shown in node listings", use)
			}
			in := &apiv1.UpdateNodesRequest{RequestId: client.NewRequestID(), Names: names, Reason: reason}
			set(in)
			if within != "" {
				if in.EndWorkAfterS, err = recovery.Seconds(within); err != nil {
					return cli.Usagef("--within=%s: %v", within, err)
				}
			}
			if sub.Flags().Changed("gpus") { // An empty value must not stand for the whole node.
				if err := narrowToGPUs(in, strings.Join(gpus, ",")); err != nil {
					return err
				}
			}
			return a.WithClient(ctx, func(api *client.Client) error { return updateNodes(ctx, a, api, in, verb) })
		})
		if needsReason {
			sub.Flags().StringVarP(&reason, "reason", "r", "", "`reason` to show in node listings")
		}
		return sub
	}
	drain := change("drain", "Stop scheduling jobs on nodes; running jobs continue unless --within is given", "Drained", true, func(r *apiv1.UpdateNodesRequest) {
		r.Change = &apiv1.UpdateNodesRequest_Drain{Drain: true}
	})
	drain.Flags().StringVar(&within, "within", "", "stop running jobs after this `TIME` (10m, 1:30:00); they are notified immediately so that they can checkpoint")
	drain.Flags().StringArrayVar(&gpus, "gpus", nil, "drain only the GPUs in this `LIST` (3 or 0,2-3); the others stay in service")
	drain.Example = "  muster nodes drain n7 --reason 'fan is loud'\n  muster nodes drain n7 --gpus 3 --reason 'ECC errors'\n" +
		"  muster nodes drain n[1-8] --within 10m --reason 'maintenance'"
	resume := change("resume", "Return nodes to service", "Resumed", false, func(r *apiv1.UpdateNodesRequest) {
		r.Change = &apiv1.UpdateNodesRequest_Resume{Resume: true}
	})
	resume.Flags().StringArrayVar(&gpus, "gpus", nil, "resume the GPUs in this `LIST` (3 or 0,2-3) instead of the node; without it, drained GPUs stay drained")
	c.AddCommand(
		drain, resume,
		rebootNodesCommand(a), repairedNodesCommand(a), acceptHardwareCommand(a), removeNodesCommand(a),
		&cobra.Command{
			Use: "show NODE", Short: "Show a node with its devices and health conditions", Args: cli.ExactlyOne("a node name"),
			RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
				return PrintNode(ctx, a, api, args[0])
			}),
		},
		change("down", "Mark nodes down: their jobs are stopped, and restart only after cleanup is confirmed", "Marked down:", true, func(r *apiv1.UpdateNodesRequest) {
			r.Change = &apiv1.UpdateNodesRequest_Down{Down: true}
		}),
		change("fenced", "Mark nodes down and powered off: their jobs may restart elsewhere immediately", "Marked fenced (powered off):", true, func(r *apiv1.UpdateNodesRequest) {
			r.Change = &apiv1.UpdateNodesRequest_Fenced{Fenced: true}
		}),
	)
	return c
}

// narrowToGPUs turns the drain or resume of nodes into that of some of their GPUs.
func narrowToGPUs(in *apiv1.UpdateNodesRequest, list string) error {
	indexes, err := value.GPUIndexes(list)
	switch {
	case err != nil:
		return cli.Usagef("--gpus=%s: %v", list, err)
	case in.EndWorkAfterS > 0:
		return cli.Usagef("--within is for whole nodes; to free a GPU sooner, drain it and requeue its job")
	case in.GetDrain():
		in.Change = &apiv1.UpdateNodesRequest_DrainGpus{DrainGpus: &apiv1.GpuList{Indexes: indexes}}
	default:
		in.Change = &apiv1.UpdateNodesRequest_ResumeGpus{ResumeGpus: &apiv1.GpuList{Indexes: indexes}}
	}
	return nil
}

func listNodes(ctx context.Context, a *cli.App, c *client.Client, names []string) error {
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
	if err != nil {
		return err
	}
	if a.JSON {
		var records spool.Records
		if err := cli.AddJSON(&records, answer.Nodes); err != nil {
			return err
		}
		answer.Nodes = nil
		return a.PrintJSONList(answer, &records, records.Len())
	}
	t := cli.Table{
		Header: []string{"NODE", "STATE", "CPUS", "MEMORY", "GPUS", "PARTITIONS", "JOBS", "REASON"},
		Right:  map[int]bool{2: true, 3: true, 4: true},
		Paint:  cli.PaintStates(1),
	}
	index := indexNodes(answer)
	for _, n := range answer.Nodes {
		t.Add(index.row(n)...)
	}
	t.Write(a.Out, a.Colour)
	return nil
}

// nodeIndex has what an answer says of its nodes outside their records.
type nodeIndex struct {
	silent     map[uint32]*apiv1.SilentNode
	partitions map[string][]string
}

func indexNodes(answer *apiv1.ListNodesResponse) nodeIndex {
	index := nodeIndex{map[uint32]*apiv1.SilentNode{}, record.PartitionsByNode(answer.Partitions, answer.Nodes)}
	for _, silent := range answer.Silent {
		index.silent[silent.Node] = silent
	}
	return index
}

// state is the state of a node, with what checks found in a word, and how long the leader has not heard of it.
func (x nodeIndex) state(n *apiv1.Node) string {
	about := marks(n)
	if silent := x.silent[n.Number]; silent != nil {
		about = append(about, fmt.Sprintf("not responding, last seen %d s ago", silent.SilentMs/1000))
	}
	if len(about) == 0 {
		return nodeState(n)
	}
	return nodeState(n) + " (" + strings.Join(about, "; ") + ")"
}

func (x nodeIndex) row(n *apiv1.Node) []string {
	var jobs []string
	for _, owner := range n.Owners {
		jobs = append(jobs, formatNodeJob(uint32(owner>>32)))
	}
	return []string{
		n.Spec.Name, x.state(n), fmt.Sprintf("%d/%d", n.CpusAllocated, n.Spec.Cpus),
		config.FormatMemory(n.MemoryAllocatedMb) + "/" + config.FormatMemory(n.Spec.MemoryMb),
		gpuCounts(n), x.partitionNames(n), strings.Join(jobs, ","), nodeReason(n),
	}
}

func (x nodeIndex) partitionNames(n *apiv1.Node) string {
	return strings.Join(x.partitions[n.Spec.Name], ",")
}

func updateNodes(ctx context.Context, a *cli.App, c *client.Client, in *apiv1.UpdateNodesRequest, verb string) error {
	answer, err := c.Cluster().UpdateNodes(ctx, in)
	if err != nil {
		return errdetail.OfGPUChange(err)
	}
	if a.JSON {
		if err := a.PrintJSON(answer); err != nil {
			return err
		}
	} else if len(answer.Refusals) == 0 {
		last := ""
		if in.EndWorkAfterS > 0 {
			last = "; running jobs are notified and will be stopped in " + config.FormatTime(in.EndWorkAfterS)
		}
		fmt.Fprintf(a.Out, "%s %s%s\n", verb, describeTarget(in), last)
	}
	if !a.JSON && 0 < len(answer.Refusals) && len(answer.Refusals) < len(in.Names) {
		fmt.Fprintf(a.Out, "%s %s, but for the nodes in the errors below\n", verb, describeTarget(in))
	}
	a.PrintWarnings(answer.Warnings)
	if in.EndWorkAfterS > 0 && len(answer.Refusals) == 0 {
		warnOfShortLead(ctx, a, c, in)
	}
	resumes := in.GetResume() || in.GetResumeGpus() != nil
	if resumes && len(answer.Refusals) == 0 {
		warnOfRemainingFaults(ctx, a, c, in.Names)
	}
	return a.ReportRefusals(answer.Refusals)
}

// describeTarget writes what a request changes: "n[1-2]" or "GPU 3 of n1".
func describeTarget(in *apiv1.UpdateNodesRequest) string {
	var gpus []int
	for _, index := range cmp.Or(in.GetDrainGpus(), in.GetResumeGpus()).GetIndexes() {
		gpus = append(gpus, int(index))
	}
	if len(gpus) == 0 {
		return notation.Fold(in.Names)
	}
	return fmt.Sprintf("GPU %s of %s", notation.FoldIndexes(gpus), notation.Fold(in.Names))
}

// warnOfRemainingFaults names the resumed nodes that get jobs in spite of a fault, and those whose faulty or drained
// devices still get none.
func warnOfRemainingFaults(ctx context.Context, a *cli.App, c *client.Client, names []string) {
	list, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
	if err != nil {
		fmt.Fprintf(a.ErrOut, "muster: cannot check whether the nodes still have faults: %s\n", errdetail.Sentence(err))
		return
	}
	for _, n := range list.Nodes {
		if at := slices.IndexFunc(n.Conditions, (*apiv1.Condition).GetWaived); at >= 0 {
			fmt.Fprintf(a.ErrOut, "muster: warning: %s gets jobs although it still has a fault (%s); if it is not fixed, drain the node again\n",
				n.Spec.Name, notation.Printable(n.Conditions[at].Reason))
		}
		if drained := inventory.DrainedGPUs(n); drained.Count() > 0 {
			fmt.Fprintf(a.ErrOut, "muster: warning: GPU %s of %s stays drained; `muster nodes resume %[2]s --gpus %[1]s` ends that\n", drained, n.Spec.Name)
		}
		if at := slices.IndexFunc(n.Conditions, failsGPUs); at >= 0 {
			fmt.Fprintf(a.ErrOut, "muster: warning: a GPU of %s gets no jobs until its fault has cleared (%s); see `muster nodes show %[1]s`\n",
				n.Spec.Name, notation.Printable(n.Conditions[at].Reason))
		}
	}
}

func failsGPUs(c *apiv1.Condition) bool {
	return c.Severity == apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED && len(c.GpuMask) > 0 && c.Drain == nil
}

// warnOfShortLead says which jobs can't save before their end. The nodes are drained already: that nobody could tell is no failure.
func warnOfShortLead(ctx context.Context, a *cli.App, c *client.Client, in *apiv1.UpdateNodesRequest) {
	answer, err := c.Goodput().GetGoodput(ctx, &apiv1.GetGoodputRequest{Filter: &apiv1.JobFilter{
		Nodes: in.Names, States: []apiv1.JobState{apiv1.JobState_JOB_STATE_RUNNING},
	}})
	if err != nil {
		fmt.Fprintf(a.ErrOut, "muster: cannot check whether running jobs can checkpoint in that time: %s\n", errdetail.Sentence(err))
		return
	}
	for _, g := range answer.Jobs {
		if short := checkpoint.ShortLead(g, time.Duration(in.EndWorkAfterS)*time.Second); short != "" {
			fmt.Fprintf(a.ErrOut, "muster: job %d may lose work: %s Drain with a longer --within to give it more time\n", g.JobId, short)
		}
	}
}

// nodeState is the state as people know it.
func nodeState(n *apiv1.Node) string {
	switch {
	case nodestatus.IsPoweredOff(n):
		return notation.EnumName(nodestatus.Of(n, false))
	case n.State == apiv1.NodeState_NODE_STATE_DOWN:
		return "DOWN"
	case n.Drain && len(n.Owners) > 0:
		return "DRAINING"
	case n.Drain:
		return "DRAINED"
	}
	return notation.EnumName(n.State)
}

// formatNodeJob writes the id of a job on a node. A controller sends 0 for a job that private_jobs hides.
func formatNodeJob(id uint32) string {
	if id == 0 {
		return "private"
	}
	return strconv.FormatUint(uint64(id), 10)
}
