package lifecycle

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

// electionGrace is the least time that a new leader gives machines to join: none could while there was no leader.
const electionGrace = 30 * time.Second

// decideStart advances the nodes of one request that have not joined. They are issued and accepted together.
func (d *decision) decideStart(gang []Node) {
	first := gang[0]
	isCalling := slices.ContainsFunc(gang, func(n Node) bool { return n.Calling })
	if first.Power.GetIssueTime() == nil {
		switch {
		case first.Outcome.Failures > 0:
			d.plan.fail(gang, first.Outcome.Message, false)
		case !isCalling:
			d.plan.Starts = append(d.plan.Starts, Call{Nodes: gang, MustIssue: true})
		}
		return
	}

	isAccepted := first.Power.GetAcceptTime() != nil
	isInherited := !isAccepted && !isCalling && !first.Outcome.exists()
	switch broken, message := d.findBrokenMachines(gang); {
	case first.Outcome.Failures > 0:
		d.plan.fail(gang, first.Outcome.Message, false)
	case len(broken) > 0:
		d.plan.fail(broken, message, false)
	case d.hasCome(d.bootDeadline(first)):
		d.failLateGang(gang, isInherited)
	case !isAccepted && first.Outcome.succeeded():
		d.plan.accept(gang, pools.Starting)
	case isInherited && d.Lists:
		d.plan.Starts = append(d.plan.Starts, Call{Nodes: gang})
	}
}

func (d *decision) bootDeadline(node Node) time.Time {
	timeout := BootTimeout(d.Config)
	deadline := node.Power.GetIssueTime().AsTime().Add(timeout)
	if afterElection := d.LeaderSince.Add(min(timeout, electionGrace)); afterElection.After(deadline) {
		return afterElection
	}
	return deadline
}

// findBrokenMachines returns the nodes whose machines will never join, and the reason for the first of them.
func (d *decision) findBrokenMachines(gang []Node) (broken []Node, message string) {
	for _, node := range gang {
		status, exists := d.listed[node.Machine()]
		var reason string
		switch {
		case !exists && node.Listed && node.Power.GetAcceptTime() != nil:
			reason = "disappeared before it joined"
		case exists && status.Phase == provider.Failed:
			reason = "failed before it joined"
		case exists && status.Phase == provider.Terminating:
			reason = "was taken away before it joined"
		default:
			continue
		}
		broken = append(broken, node)
		message = cmp.Or(message, withDetail(fmt.Sprintf("the machine of %s %s", node.Name, reason), status.Message))
	}
	return broken, message
}

// failLateGang gives up at the boot timeout. isInherited says that an earlier leader issued the start, and may not have made it.
func (d *decision) failLateGang(gang []Node, isInherited bool) {
	message := fmt.Sprintf("%s did not join within %v", hostList(gang), BootTimeout(d.Config))
	detail := ""
	for _, node := range gang {
		status := d.listed[node.Machine()]
		if status.Phase == provider.Unschedulable {
			message += ": the provider has no capacity"
			if status.DrainedHosts != "" {
				message += " outside the drained machines that `muster pools` lists"
			}
			d.plan.fail(gang, withDetail(message, status.Message), false)
			return
		}
		detail = cmp.Or(detail, status.Message)
	}
	if isInherited && !d.hasJoinedNode(gang[0].Power.GetRequest()) {
		d.plan.fail(gang, message+": the leader changed while they were being requested", true)
		return
	}
	d.plan.fail(gang, withDetail(message, detail), false)
}

// hasJoinedNode reports whether a machine of the request has joined, which proves that the provider was called.
func (d *decision) hasJoinedNode(request uint64) bool {
	return slices.ContainsFunc(d.Nodes, func(n Node) bool {
		return n.Power.GetRequest() == request && n.Power.GetState() == pools.Up
	})
}

func withDetail(message, detail string) string {
	if detail == "" {
		return message
	}
	return message + ": " + detail
}
