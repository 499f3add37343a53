package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// nodesRequest is a change of nodes.
type nodesRequest = apiv1.UpdateNodesRequest

func (a *app) nodesCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "nodes [NODE…]", Short: "List, drain, reboot and remove nodes",
		RunE: func(c *cobra.Command, args []string) error {
			names, err := parseNames(args)
			if err != nil {
				return err
			}
			return a.listNodes(c.Context(), names)
		},
	}
	var reason, within string
	change := func(use, short, verb string, needsReason bool, set func(*nodesRequest)) *cobra.Command {
		sub := &cobra.Command{
			Use: use + " NODE…", Short: short, Args: atLeastOne("node names"),
			RunE: func(c *cobra.Command, args []string) error {
				names, err := parseNames(args)
				if err != nil {
					return err
				}
				if needsReason && reason == "" {
					return usagef("nodes %s needs --reason, which is shown in node listings", use)
				}
				in := &apiv1.UpdateNodesRequest{RequestId: client.NewRequestID(), Names: names, Reason: reason}
				set(in)
				if within != "" {
					if in.EndWorkAfterS, err = recovery.Seconds(within); err != nil {
						return usagef("--within=%s: %v", within, err)
					}
				}
				return a.updateNodes(c.Context(), in, verb)
			},
		}
		if needsReason {
			sub.Flags().StringVarP(&reason, "reason", "r", "", "`reason` to show in node listings")
		}
		return sub
	}
	drain := change("drain", "Stop scheduling jobs on nodes; running jobs continue unless --within is given", "Drained", true, func(r *nodesRequest) {
		r.Change = &apiv1.UpdateNodesRequest_Drain{Drain: true}
	})
	drain.Flags().StringVar(&within, "within", "", "stop running jobs after this `TIME` (10m, 1:30:00); they are notified immediately so that they can checkpoint")
	drain.Example = "  muster nodes drain n7 --reason 'fan is loud'\n  muster nodes drain n[1-8] --within 10m --reason 'maintenance'"
	c.AddCommand(
		drain,
		a.rebootNodesCommand(), a.acceptHardwareCommand(), a.removeNodesCommand(),
		&cobra.Command{
			Use: "show NODE", Short: "Show a node with its devices and health conditions", Args: exactlyOne("a node name"),
			RunE: func(c *cobra.Command, args []string) error { return a.showNode(c.Context(), args[0]) },
		},
		change("resume", "Return nodes to service", "Resumed", false, func(r *nodesRequest) {
			r.Change = &apiv1.UpdateNodesRequest_Resume{Resume: true}
		}),
		change("down", "Mark nodes down: their jobs are stopped, and restart only after cleanup is confirmed", "Marked down:", true, func(r *nodesRequest) {
			r.Change = &apiv1.UpdateNodesRequest_Down{Down: true}
		}),
		change("fenced", "Mark nodes down and powered off: their jobs may restart elsewhere immediately", "Marked fenced (powered off):", true, func(r *nodesRequest) {
			r.Change = &apiv1.UpdateNodesRequest_Fenced{Fenced: true}
		}),
	)
	return c
}

func (a *app) listNodes(ctx context.Context, names []string) error {
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(answer)
	}
	t := table{
		header: []string{"NODE", "STATE", "CPUS", "MEMORY", "GPUS", "PARTITIONS", "JOBS", "REASON"},
		right:  map[int]bool{2: true, 3: true, 4: true},
		paint:  states(1),
	}
	for _, n := range answer.Nodes {
		t.add(nodeRow(n, answer)...)
	}
	t.write(a.out, a.colour)
	return nil
}

// stateIn is the state of a node in an answer, with what checks found in a word, and how long the leader has not heard of it.
func stateIn(n *apiv1.Node, answer *apiv1.ListNodesResponse) string {
	i := slices.IndexFunc(answer.Silent, func(s *apiv1.SilentNode) bool { return s.Node == n.Number })
	about := marks(n)
	if i >= 0 {
		about = append(about, fmt.Sprintf("not responding, last seen %d s ago", answer.Silent[i].SilentMs/1000))
	}
	if len(about) == 0 {
		return nodeState(n)
	}
	return nodeState(n) + " (" + strings.Join(about, "; ") + ")"
}

func nodeRow(n *apiv1.Node, answer *apiv1.ListNodesResponse) []string {
	var jobs []string
	for _, owner := range n.Owners {
		jobs = append(jobs, formatNodeJob(uint32(owner>>32)))
	}
	return []string{
		n.Spec.Name, stateIn(n, answer), fmt.Sprintf("%d/%d", n.CpusAllocated, n.Spec.Cpus),
		config.FormatMemory(n.MemoryAllocatedMb) + "/" + config.FormatMemory(n.Spec.MemoryMb),
		gpuCounts(n), partitionsOf(n.Spec.Name, answer.Partitions), strings.Join(jobs, ","), nodeReason(n),
	}
}

// partitionsOf names the partitions that contain a node.
func partitionsOf(name string, partitions []*apiv1.Partition) string {
	var in []string
	for _, p := range partitions {
		members, err := notation.Expand(p.Nodes)
		contains := strings.EqualFold(p.Nodes, "ALL")
		for _, m := range members {
			contains = contains || err == nil && m == name
		}
		if contains {
			in = append(in, p.Name)
		}
	}
	return strings.Join(in, ",")
}

func (a *app) updateNodes(ctx context.Context, in *apiv1.UpdateNodesRequest, verb string) error {
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	answer, err := c.Cluster().UpdateNodes(ctx, in)
	if err != nil {
		return err
	}
	if a.json {
		if err := a.printJSON(answer); err != nil {
			return err
		}
	} else if len(answer.Refusals) == 0 {
		last := ""
		if in.EndWorkAfterS > 0 {
			last = "; running jobs are notified and will be stopped in " + config.FormatTime(in.EndWorkAfterS)
		}
		fmt.Fprintf(a.out, "%s %s%s\n", verb, notation.Fold(in.Names), last)
	}
	if in.EndWorkAfterS > 0 && len(answer.Refusals) == 0 {
		a.warnOfShortLead(ctx, c, in)
	}
	return a.refused(answer.Refusals)
}

// warnOfShortLead says which jobs can't save before their end. The nodes are drained already: that nobody could tell is no failure.
func (a *app) warnOfShortLead(ctx context.Context, c *client.Client, in *apiv1.UpdateNodesRequest) {
	answer, err := c.Goodput().GetGoodput(ctx, &apiv1.GetGoodputRequest{Filter: &apiv1.JobFilter{
		Nodes: in.Names, States: []apiv1.JobState{apiv1.JobState_JOB_STATE_RUNNING},
	}})
	if err != nil {
		fmt.Fprintf(a.errOut, "muster: cannot check whether running jobs can checkpoint in that time: %s\n", rpc.Sentence(err))
		return
	}
	for _, g := range answer.Jobs {
		if short := checkpoint.ShortLead(g, time.Duration(in.EndWorkAfterS)*time.Second); short != "" {
			fmt.Fprintf(a.errOut, "muster: job %d may lose work: %s Drain with a longer --within to give it more time\n", g.JobId, short)
		}
	}
}
