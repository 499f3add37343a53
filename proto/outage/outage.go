// Package outage defines the node condition by which a lease keeper says that the node's agent is away.
//
// The condition takes all CPUs of the node out of use. Controllers of every version therefore place no new work there, without draining
// the node, ending its work or charging it a failure. The agent's first health report replaces the condition.
//
// It is not meant for other programs.
package outage

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// Owner is the owner of the condition.
	Owner = "keeper"
	// Code is the code of the condition.
	Code = "AGENT_AWAY"
)

// Condition returns the condition for a node with the given number of CPUs.
func Condition(cpus uint32) *apiv1.Condition {
	mask := make([]uint64, (cpus+63)/64)
	for cpu := range cpus {
		mask[cpu/64] |= 1 << (cpu % 64)
	}
	return &apiv1.Condition{
		Owner: Owner, Code: Code, Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED, CpuMask: mask,
		Reason: "agent is away; running jobs continue, new jobs and steps wait",
		Clears: "start or repair muster-agent on the node",
	}
}

// Find returns the condition if the node has it, and nil otherwise.
func Find(node *apiv1.Node) *apiv1.Condition {
	i := slices.IndexFunc(node.GetConditions(), func(c *apiv1.Condition) bool { return c.GetOwner() == Owner && c.GetCode() == Code })
	if i < 0 {
		return nil
	}
	return node.Conditions[i]
}

// AgentAway reports whether a lease keeper stands in for the node's agent.
func AgentAway(node *apiv1.Node) bool { return Find(node) != nil }
