package power

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A machine that was requested after the restored state belongs to a node that is not up here, and may run jobs. A site's programs
// cannot list machines, and know them only by name. So such a name is neither requested nor suspended until its machine has had
// adoption.Wait to report, or an operator decides.

const lostMachineReason = "a machine may have started after the restored state; see `muster cluster status`"

// LostMachineDeadline is when the machines that have not reported after a settled restore are suspended.
func LostMachineDeadline(v *state.View) time.Time {
	return records.LastRestore(v).GetSettleTime().AsTime().Add(adoption.Wait)
}

// MayHaveLostMachine reports whether a node of a programs pool has been powered down ever since the last restore was settled.
func MayHaveLostMachine(v *state.View, n *apiv1.Node) bool {
	settled := records.LastRestore(v).GetSettleTime()
	if settled == nil || n.GetPower().GetState() != pools.Down || n.Power.Since.AsTime().After(settled.AsTime()) {
		return false
	}
	return pools.Configured(v, n.Power.Pool).GetPrograms() != nil
}

// AwaitsMachineReport reports whether a node is powered down in a restore that is still open, so that it may have a lost machine
// but cannot be suspended yet.
func AwaitsMachineReport(v *state.View, n *apiv1.Node) bool {
	return records.OpenRestore(v) != nil && n.GetPower().GetState() == pools.Down && pools.Configured(v, n.Power.Pool).GetPrograms() != nil
}

// ruleOutLostMachine takes an operator's word that a node has no machine. Only a restored state has such nodes, so the feature level
// is that of restores.
func (m *Manager) ruleOutLostMachine(n *apiv1.Node) *apiv1.Node {
	if !MayHaveLostMachine(m.View(), n) {
		return n
	}
	return m.changeNodePower(n, func(power *apiv1.NodePower) { power.Since = m.Now() })
}

// ForgetTransitions powers down, without a call, the nodes of programs pools that the restored state has in a passing power state.
// The names may have other machines by now.
func (m *Manager) ForgetTransitions(power apiv1.PowerState) {
	for _, config := range m.State.Configuration().GetNodePools() {
		if config.GetPrograms() == nil {
			continue
		}
		names := pools.NameSet(config)
		for _, n := range slices.Collect(m.State.PoolNodes(config.Name)) {
			if n.Power.State == power && len(n.Owners) == 0 && names[n.Spec.Name] {
				m.powerDown(n, config)
			}
		}
	}
}

// SettlePools runs when a restore is settled. It drains the names that may have a machine, so that no job requests them.
func (m *Manager) SettlePools() {
	m.ForgetTransitions(pools.Starting)
	for _, config := range m.State.Configuration().GetNodePools() {
		for _, n := range slices.Collect(m.State.PoolNodes(config.Name)) {
			m.noteDueForRelease(n)
			if MayHaveLostMachine(m.View(), n) && !n.Drain {
				m.ChangeNode(n, func(n *apiv1.Node) {
					n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, lostMachineReason, txn.PoolSubject(config.Name), m.Now()
				})
			}
		}
	}
}

// isDrainedForLostMachine reports whether a node has the drain of SettlePools.
func isDrainedForLostMachine(n *apiv1.Node) bool {
	return n.Power.State == pools.Down && n.Drain && n.ReasonBy == txn.PoolSubject(n.Power.Pool)
}

// maySuspendLostMachine reports whether a release stops the machine that a node may have from before the restore.
func (m *Manager) maySuspendLostMachine(n *apiv1.Node, cause apiv1.PowerCause) bool {
	v := m.View()
	return MayHaveLostMachine(v, n) && (cause == records.CauseOperator || !m.State.StateTime().Before(LostMachineDeadline(v)))
}
