package power

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// AdmitPoolMachine prepares the join of a pool's node, and returns the node as it is then. It completes j.Spec.
//
// A machine that joins unasked is taken as up, so that it is released like any other instead of being forgotten.
func (m *Manager) AdmitPoolMachine(n *apiv1.Node, j *logv1.JoinNode) (*apiv1.Node, *apiv1.ErrorDetail) {
	shape := pools.Configured(m.View(), n.Power.Pool).Shape
	j.Spec = pools.CompleteSpec(shape, j.Spec) // The entry was decoded a moment ago, and is not shared.
	cause := n.Power.Cause
	switch n.Power.State {
	case pools.Up:
		return n, nil
	case pools.Stopping:
		return nil, txn.Refuse("NODE_POWER_STATE", records.NodeSubject(n), "node %s is being released by pool %s; it can join once it is powered down",
			n.Spec.Name, n.Power.Pool)
	case pools.Down:
		cause = records.CauseOperator
	default:
	}
	shortfall := pools.Shortfall(shape, j.Spec)
	if shortfall != "" {
		message := fmt.Sprintf("the machine of node %s has less than the shape of pool %s (%s); correct the shape, or the machines and "+
			"run `muster nodes resume %[1]s`", n.Spec.Name, n.Power.Pool, shortfall)
		n = m.ChangeNode(n, func(n *apiv1.Node) { m.markUndersized(n, message) })
		if cause != records.CauseOperator { // An operator's machine stays up to be looked at.
			m.failPower([]*apiv1.Node{n}, &logv1.FailPower{Message: message})
			return nil, txn.Refuse("NODE_UNDERSIZED", records.NodeSubject(n), "%s", message)
		}
	}
	n = m.ChangeNode(n, func(n *apiv1.Node) {
		isFromLostRequest := n.Power.State == pools.Down && records.LastRestore(m.View()) != nil
		m.enterPowerState(n, pools.Up, cause)
		if isFromLostRequest { // Under the number of an earlier request, a provider's listing would show the machine as gone.
			n.Power.Request = 0
		}
		if shortfall == "" {
			clearUndersized(n)
		}
		if n.Instance.BootId == "" { // There is no predecessor to take over from, or to compare the hardware with.
			n.Spec, n.Instance = j.Spec, j.Instance
			n.Epoch++
		}
	})
	if shortfall == "" {
		m.notePoolSuccess(n)
	}
	return n, nil
}

// markUndersized drains a copy of a node. Otherwise the job that does not fit would have the same machine requested for ever.
func (m *Manager) markUndersized(n *apiv1.Node, message string) {
	n.Power = proto.CloneOf(n.Power)
	n.Power.Undersized = true
	if !isDrainedByOperator(n) {
		nodes.Undrain(n)
		n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, message, "muster", m.Now()
	}
}

// clearUndersized undoes markUndersized on a copy of a node whose power is a copy too.
func clearUndersized(n *apiv1.Node) {
	if n.Power.Undersized && !isDrainedByOperator(n) {
		nodes.Undrain(n)
	}
	n.Power.Undersized = false
}

// notePoolSuccess ends a pool's back-off when the last node of a request has joined. During a back-off only an operator's request
// counts: any other is older than the failure.
func (m *Manager) notePoolSuccess(joined *apiv1.Node) {
	power := joined.Power
	status := pools.Status(m.View(), power.Pool)
	isOlderRequest := pools.IsBackingOff(status, m.State.StateTime()) && power.Cause != records.CauseOperator
	if status.Failures == 0 || isOlderRequest {
		return
	}
	for n := range m.State.PoolNodes(power.Pool) {
		isMissing := n.Power.State == pools.Starting || n.Power.Cause == causeRequestFailed
		if n.Power.Request == power.Request && isMissing {
			return
		}
	}
	m.endBackOff(power.Pool)
}
