package summary

import (
	"iter"
	"maps"
	"math/bits"
	"slices"

	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/outage"
)

type nodeTotals struct {
	nodes, gpus, cpus *queryv1.Capacity
	problems          []*queryv1.NodeProblem
	otherVersions     uint32
}

// sumNodes takes the unused shares of reserved nodes by number.
func sumNodes(nodes iter.Seq[*apiv1.Node], shares map[uint32]*apiv1.ReservedShare, version string) nodeTotals {
	totals := nodeTotals{nodes: &queryv1.Capacity{}, gpus: &queryv1.Capacity{}, cpus: &queryv1.Capacity{}}
	for node := range nodes {
		gpus, cpus := int(nodestatus.CountGPUs(node)), int(node.Spec.GetCpus())
		kept := shares[node.Number]
		addNode(totals.nodes, node, kept != nil)
		addDevices(totals.gpus, node, gpus, countBits(node.GpusAllocatedMask, nil), countBits(node.GpusUnusableMask, node.GpusAllocatedMask), kept.GetGpus())
		addDevices(totals.cpus, node, cpus, int(node.CpusAllocated), countBits(node.CpusUnusableMask, node.CpusAllocatedMask), kept.GetCpus())
	}
	totals.problems, totals.otherVersions = FindNodeProblems(nodes, version)
	return totals
}

// FindNodeProblems groups the nodes that need an operator, and counts the agents that are up with another version.
func FindNodeProblems(nodes iter.Seq[*apiv1.Node], version string) (problems []*queryv1.NodeProblem, otherVersions uint32) {
	byKind := map[queryv1.NodeProblemKind][]*queryv1.ProblemNode{}
	for node := range nodes {
		if node.State == apiv1.NodeState_NODE_STATE_UP && node.Spec.GetAgentVersion() != version {
			otherVersions++
		}
		if kind, problem := findProblem(node); problem != nil {
			byKind[kind] = append(byKind[kind], problem)
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		affected := byKind[kind]
		slices.SortStableFunc(affected, func(a, b *queryv1.ProblemNode) int { return b.Since.AsTime().Compare(a.Since.AsTime()) })
		newest := affected[:min(len(affected), shownNodes)]
		problems = append(problems, &queryv1.NodeProblem{Kind: kind, Count: uint32(len(affected)), Newest: newest})
	}
	return problems, otherVersions
}

// unusedShare returns how much of a node a reservation keeps free for its jobs. attempts are those on the node.
func unusedShare(node *apiv1.Node, r *apiv1.Reservation, attempts iter.Seq[*apiv1.Attempt]) *apiv1.ReservedShare {
	at, isListed := slices.BinarySearch(r.Nodes, node.Number)
	if hasWholeNode := !isListed || at >= len(r.Shares); hasWholeNode {
		return &apiv1.ReservedShare{Cpus: node.Spec.GetCpus(), Gpus: nodestatus.CountGPUs(node)}
	}
	cpus, gpus := int(r.Shares[at].Cpus), int(r.Shares[at].Gpus)
	for a := range attempts {
		for _, group := range a.Placement.GetGroups() {
			if a.Reservation == r.Name && slices.Contains(group.Nodes, node.Number) {
				cpus, gpus = cpus-countBits(group.CpuMask, nil), gpus-countBits(group.GpuMask, nil)
			}
		}
	}
	return &apiv1.ReservedShare{Cpus: uint32(max(cpus, 0)), Gpus: uint32(max(gpus, 0))}
}

func isSilent(node *apiv1.Node) bool { return node.Suspect || outage.AgentAway(node) }

// addNode counts a node that takes no new jobs as unavailable even while it has jobs, as its free devices are.
func addNode(capacity *queryv1.Capacity, node *apiv1.Node, isReserved bool) {
	allocated := min(len(node.Owners), 1)
	if node.Drain || node.Untested {
		allocated = 0
	}
	var reserved uint32
	if isReserved {
		reserved = 1
	}
	addDevices(capacity, node, 1, allocated, 0, reserved)
}

// addDevices counts a node's devices of one kind. The failed ones are not among the allocated ones.
func addDevices(capacity *queryv1.Capacity, node *apiv1.Node, total, allocated, failed int, reserved uint32) {
	if pools.IsOff(node) {
		capacity.PoweredDown += uint64(total)
		return
	}
	if node.State != apiv1.NodeState_NODE_STATE_UP {
		capacity.Down += uint64(total)
		return
	}
	if isSilent(node) {
		capacity.Unavailable += uint64(total)
		return
	}
	capacity.InUse += uint64(allocated)
	capacity.Down += uint64(failed)
	free := uint64(max(total-allocated-failed, 0))
	if node.Drain || node.Untested {
		capacity.Unavailable += free
	} else {
		kept := min(free, uint64(reserved))
		capacity.Reserved += kept
		capacity.Idle += free - kept
	}
}

// countBits counts the bits of mask that are not in except.
func countBits(mask, except []uint64) int {
	count := 0
	for i, word := range mask {
		if i < len(except) {
			word &^= except[i]
		}
		count += bits.OnesCount64(word)
	}
	return count
}

// findProblem returns nil for a node that needs no operator.
func findProblem(node *apiv1.Node) (queryv1.NodeProblemKind, *queryv1.ProblemNode) {
	name := node.Spec.GetName()
	switch {
	case node.Reboot.GetState() == apiv1.RebootState_REBOOT_STATE_ISSUED, pools.IsOff(node) && !node.Drain:
		return queryv1.NodeProblemKind_NODE_PROBLEM_KIND_UNSPECIFIED, nil
	case node.State != apiv1.NodeState_NODE_STATE_UP && !pools.IsOff(node):
		return queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DOWN, &queryv1.ProblemNode{Name: name, Reason: node.Reason, Since: node.ReasonTime}
	case isSilent(node):
		return queryv1.NodeProblemKind_NODE_PROBLEM_KIND_NOT_RESPONDING, &queryv1.ProblemNode{Name: name, Reason: outage.Find(node).GetReason()}
	case node.Drain && !node.Power.GetReleaseWhenIdle():
		return queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DRAINED, &queryv1.ProblemNode{Name: name, Reason: node.Reason, Since: node.ReasonTime}
	}
	var worst *apiv1.Condition
	for _, condition := range node.Conditions {
		if condition.Severity > worst.GetSeverity() {
			worst = condition
		}
	}
	if worst.GetSeverity() < apiv1.ConditionSeverity_CONDITION_SEVERITY_DEGRADED {
		return queryv1.NodeProblemKind_NODE_PROBLEM_KIND_UNSPECIFIED, nil
	}
	return queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DEGRADED, &queryv1.ProblemNode{Name: name, Reason: worst.Reason, Since: worst.Since}
}
