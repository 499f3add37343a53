package nodes

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// AdministerNodes applies a request of NodeAdminService.
func (m *Manager) AdministerNodes(c *logv1.AdministerNodes) *logv1.Result {
	switch r := c.Request.(type) {
	case *logv1.AdministerNodes_Remove:
		return m.removeNodes(r.Remove.GetNames())
	case *logv1.AdministerNodes_Reboot:
		return m.rebootNodes(r.Reboot)
	case *logv1.AdministerNodes_CancelReboot:
		return m.cancelReboots(r.CancelReboot)
	case *logv1.AdministerNodes_AcceptHardware:
		return m.forEachNode(r.AcceptHardware.GetNames(), false, m.acceptHardware)
	case *logv1.AdministerNodes_RecordRepair:
		return m.recordRepairs(r.RecordRepair)
	}
	return txn.Refused(txn.Refuse("CHANGE_MISSING", "request", "the request specifies no change to the nodes"))
}

// maxNodeRefusals bounds the refusals of one command, whose result is remembered. A request for all nodes may fail on each.
const maxNodeRefusals = 100

// forEachNode changes the named nodes, or all. Each node is changed or refused by itself.
func (m *Manager) forEachNode(names []string, all bool, change func(*apiv1.Node) *apiv1.ErrorDetail) *logv1.Result {
	if all {
		names = nil
		for n := range m.State.Nodes() {
			names = append(names, n.Spec.Name)
		}
	}
	var refusals []*apiv1.ErrorDetail
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		if seen[name] {
			continue
		}
		seen[name] = true
		n := m.State.NodeByName(name)
		if n == nil {
			refusals = append(refusals, txn.Refuse("NODE_UNKNOWN", "node "+name, "there is no node %s; `sinfo -N` lists the nodes", name))
		} else if refusal := change(n); refusal != nil {
			refusals = append(refusals, refusal)
		}
	}
	return &logv1.Result{Refusals: BoundNodeRefusals(refusals)}
}

// BoundNodeRefusals replaces the refusals beyond a limit by their count.
func BoundNodeRefusals(refusals []*apiv1.ErrorDetail) []*apiv1.ErrorDetail {
	if more := len(refusals) - maxNodeRefusals; more > 0 {
		return append(slices.Clip(refusals[:maxNodeRefusals]), txn.Refuse("NODES_REFUSED", "nodes", "%d more nodes were refused", more))
	}
	return refusals
}

// HasLastingDrain reports whether a node has a drain that only a resume ends.
func HasLastingDrain(n *apiv1.Node) bool {
	return n.Drain && !n.DrainedByHealth && n.ResumeTime == nil && (n.DrainCause == noDrainCause || n.DrainCause == records.SiteScriptCause)
}

const noDrainCause = apiv1.DrainCause_DRAIN_CAUSE_UNSPECIFIED

// applyDrainCause drains a node for a repair, a hardware shortfall or a reboot, and ends such a drain when its cause is gone. It
// changes n, which must be a copy. A drain that only a resume ends is left alone.
func (m *Manager) applyDrainCause(n *apiv1.Node) {
	if HasLastingDrain(n) {
		return
	}
	cause, reason, by := noDrainCause, "", "muster"
	switch {
	case repair.Drains(n.Repair):
		cause, reason = apiv1.DrainCause_DRAIN_CAUSE_REPAIR, repair.Reason(n)
	case n.Shortfall != nil:
		cause, reason = apiv1.DrainCause_DRAIN_CAUSE_HARDWARE, shortfallReason(n)
	case n.Reboot.GetAsap():
		cause, reason, by = apiv1.DrainCause_DRAIN_CAUSE_REBOOT, rebootReason(n.Reboot), n.Reboot.RequestedBy
	case n.DrainCause != noDrainCause:
		Undrain(n)
		return
	default:
		return
	}
	if n.DrainCause != cause {
		n.ReasonTime = m.Now()
	}
	n.Drain, n.DrainCause, n.DrainedByHealth, n.ResumeTime = true, cause, false, nil
	n.Reason, n.ReasonBy = reason, by
}

// ResumeByOperator ends a node's drain, and withdraws a reboot that waits. It refuses to end the drain for missing hardware.
func (m *Manager) ResumeByOperator(n *apiv1.Node) *apiv1.ErrorDetail {
	if n.Reboot != nil && n.Reboot.State != rebootIssued {
		n = m.dropReboot(n)
	}
	if n.Repair != nil {
		m.State.Touch(n.Number)
		n = m.ChangeNode(n, abandonRepair)
	}
	m.resume(m.Pools.ResumePoolNode(n))
	n = m.State.Node(n.Number)
	if n.Shortfall == nil && n.Reboot == nil {
		return nil
	}
	n = m.judge(n)
	if n.Shortfall == nil {
		return nil
	}
	return txn.Refuse("HARDWARE_MISSING", "node "+n.Spec.Name, "node %s stays drained: %s", n.Spec.Name, shortfallReason(n))
}
