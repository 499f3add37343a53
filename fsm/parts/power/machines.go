package power

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file passes what is known of a Kubernetes Node from one pod to the next. A pod takes its machine's failures over
// when it is located, and leaves them and its drain in the machine's record when it is gone.
//
// Invariant: no node has a machine below level.PodMachines, because only LocatePods gives it one.

// sameFailureS is the time within which the failures of two pods of a machine are one failure of that machine.
const sameFailureS = 60

// locatePods records the machines of nodes, and has the nodes on closed machines released once they are idle.
func (m *Manager) locatePods(numbers []uint32, locations []*logv1.PodLocation) *apiv1.ErrorDetail {
	isInvalid := func(l *logv1.PodLocation) bool { return l.Machine == "" || len(l.Machine) > bounds.MaxNameBytes }
	if len(locations) != len(numbers) || slices.ContainsFunc(locations, isInvalid) {
		return txn.Refuse("COMMAND_MALFORMED", "locations", "each of the %d nodes needs the name of its machine", len(numbers))
	}
	for i, location := range locations {
		n := m.State.Node(numbers[i])
		isActive := n.GetPower().GetState() == pools.Starting || n.GetPower().GetState() == pools.Up
		if !isActive || n.Power.Request != location.Request {
			continue
		}
		if n.Power.Machine == "" { // A pod never moves.
			n = m.enterMachine(n, location.Machine)
		}
		switch {
		case location.IsClosed && !n.Power.ReleaseWhenIdle && pools.DrainOfMachine(n) == nil:
			m.ChangeNode(n, func(n *apiv1.Node) {
				releaseWhenIdle(n, pools.MachineClosed, m.Now())
				if pools.IsDrainedForRelease(n) {
					n.Reason = notify.ShortenText(location.Message)
				}
			})
		case !location.IsClosed && pools.IsLeavingMachine(n.Power):
			m.ChangeNode(n, stayOnMachine)
		}
	}
	return nil
}

// stayOnMachine withdraws the release of a copy of a node whose machine is open again.
func stayOnMachine(n *apiv1.Node) {
	n.Power = proto.CloneOf(n.Power)
	n.Power.ReleaseWhenIdle, n.Power.Cause = false, apiv1.PowerCause_POWER_CAUSE_UNSPECIFIED
	if pools.IsDrainedForRelease(n) {
		nodes.Undrain(n)
	}
}

// enterMachine moves a machine's failures from its record to a node, where they are counted like any node's.
func (m *Manager) enterMachine(n *apiv1.Node, machine string) *apiv1.Node {
	m.Blame.ChangeMachine(machine, func(record *logv1.MachineRecord) {
		n = m.ChangeNode(n, func(n *apiv1.Node) {
			n.Power = proto.CloneOf(n.Power)
			n.Power.Machine, n.Power.MachineTime = machine, m.Now()
			n.Faults = mergeFaults(record.Faults, n.Faults)
			n.LaunchFailures += record.LaunchFailures
		})
		record.Faults, record.LaunchFailures = nil, 0
	})
	return n
}

// leaveMachine moves the failures and the drain of a node whose pod is gone to its machine. The name is then free for
// a pod on another machine.
func (m *Manager) leaveMachine(n *apiv1.Node) *apiv1.Node {
	if n.Power.Machine == "" {
		return n
	}
	faults, drain := n.Faults, pools.DrainOfMachine(n)
	if drain != nil {
		n = m.ChangeNode(n, nodes.Undrain)
	}
	// A pod that was deleted, or killed for its memory, fails its job as a dead machine does. If that counted, one
	// job could drain every machine in turn.
	hasEndedByItself := n.Untested && n.Power.Cause == causeEvicted
	if last := len(faults) - 1; hasEndedByItself && last >= 0 {
		if drain.GetDrainedBy() == "muster" && proto.Equal(drain.Time, faults[last].Time) {
			drain = nil
		}
		faults = faults[:last]
	}
	m.Blame.ChangeMachine(n.Power.Machine, func(record *logv1.MachineRecord) {
		record.Drain = cmp.Or(record.Drain, drain)
		record.Faults = mergeFaults(record.Faults, faults)
		record.LaunchFailures = max(record.LaunchFailures, n.LaunchFailures)
	})
	return n
}

// mergeFaults returns the history of a machine with that of one more pod, oldest first.
func mergeFaults(known, others []*apiv1.NodeFault) []*apiv1.NodeFault {
	all := slices.Clone(known)
	for _, fault := range others {
		isSame := func(f *apiv1.NodeFault) bool {
			apartS := max(f.Time.Seconds-fault.Time.Seconds, fault.Time.Seconds-f.Time.Seconds)
			return !f.Reported && !fault.Reported && apartS < sameFailureS
		}
		if !slices.ContainsFunc(known, isSame) {
			all = append(all, fault)
		}
	}
	slices.SortStableFunc(all, func(a, b *apiv1.NodeFault) int { return a.Time.AsTime().Compare(b.Time.AsTime()) })
	var merged []*apiv1.NodeFault
	for _, fault := range all {
		merged = blame.WithFault(merged, fault)
	}
	return merged
}

// resumeMachines ends the drains of machines, and of the nodes through which they are drained.
func (m *Manager) resumeMachines(names []string) *logv1.Result {
	drained := pools.DrainedMachines(m.View())
	var refusals []*apiv1.ErrorDetail
	for _, name := range names {
		if drained[name] == nil {
			refusals = append(refusals, txn.Refuse("MACHINE_NOT_DRAINED", "machine "+name, "Muster has not drained a machine %.100q; "+
				"`muster pools` lists the drained machines, and `kubectl uncordon` ends a cordon", name))
			continue
		}
		m.undrainMachine(name)
		for _, n := range pools.NodesOn(m.View(), name) {
			if pools.DrainOfMachine(n) == nil {
				continue
			}
			if refusal := m.Nodes.ResumeByOperator(n); refusal != nil {
				refusals = append(refusals, refusal)
			}
		}
	}
	return &logv1.Result{Refusals: nodes.BoundNodeRefusals(refusals)}
}

func (m *Manager) undrainMachine(name string) {
	m.Blame.ChangeMachine(name, func(record *logv1.MachineRecord) { record.Drain, record.LaunchFailures = nil, 0 })
}

// limitPool records what a pool's provider cannot do, for `muster doctor`.
func (m *Manager) limitPool(limit *logv1.LimitPool) {
	if pools.Configured(m.View(), limit.Pool) != nil {
		m.changePoolStatus(limit.Pool, func(status *apiv1.PoolStatus) { status.LimitationMessage = notify.ShortenText(limit.Message) })
	}
}
