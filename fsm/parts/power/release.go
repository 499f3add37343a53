package power

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// releasePower hands machines back. Each node is released or refused by itself.
func (m *Manager) releasePower(numbers []uint32, r *logv1.ReleasePower) *logv1.Result {
	if !slices.Contains([]apiv1.PowerCause{causeIdle, records.CauseOperator, causeReplacement, causeEvicted}, r.Cause) {
		return txn.Refused(txn.Refuse("COMMAND_MALFORMED", "cause", "%s is no cause for releasing nodes", r.Cause))
	}
	if r.WhenIdle && r.Cause != records.CauseOperator && r.Cause != causeEvicted {
		return txn.Refused(txn.Refuse("COMMAND_MALFORMED", "when_idle", "only an operator's release and an eviction wait until a node is idle"))
	}
	opened := &openPools{v: m.View()}
	var refusals []*apiv1.ErrorDetail
	for _, number := range numbers {
		n, refusal := m.poolNode(number)
		if refusal == nil {
			refusal = m.releasePoolNode(opened.of(n), n, r)
		}
		if refusal != nil {
			refusals = append(refusals, refusal)
		}
	}
	return &logv1.Result{Refusals: nodes.BoundNodeRefusals(refusals)}
}

func (m *Manager) releasePoolNode(pool *pools.Pool, n *apiv1.Node, r *logv1.ReleasePower) *apiv1.ErrorDetail {
	now := m.State.StateTime()
	obstacle := pool.ReleaseObstacle(n, r.Cause, m.Reservations.Book(m.View()), now)
	switch {
	case m.maySuspendLostMachine(n, r.Cause):
		m.stopNodeOf(pool, n, r.Cause)
		return nil
	case obstacle == pools.AlreadyReleased && r.Cause == records.CauseOperator:
		return nil
	case r.WhenIdle && obstacle != pools.AlreadyReleased && obstacle != pools.Reserved && len(n.Owners) > 0:
		m.ChangeNode(n, func(n *apiv1.Node) { releaseWhenIdle(n, r.Cause, m.Now()) })
		return nil
	case obstacle != pools.NoObstacle:
		return m.refuseRelease(pool, n, obstacle)
	}
	if r.Cause == causeReplacement {
		m.changePoolStatus(pool.Config.Name, func(status *apiv1.PoolStatus) {
			status.ReplacementTimes = append(slices.Clone(pool.RecentReplacements(now)), m.Now())
			pool.Status = status
		})
	}
	m.stopNodeOf(pool, n, r.Cause)
	return nil
}

func (m *Manager) refuseRelease(pool *pools.Pool, n *apiv1.Node, obstacle pools.Obstacle) *apiv1.ErrorDetail {
	name, subject, config := n.Spec.Name, records.NodeSubject(n), pool.Config
	switch obstacle {
	case pools.RestoreOpen:
		return txn.Refuse("RESTORE_OPEN", subject, "node %s is not released before every node has reported after the restore or is fenced", name)
	case pools.AwaitsAdoption:
		return txn.Refuse("NODE_BUSY", subject, "node %s may run jobs from before the restore that are not adopted yet; see `muster nodes show %[1]s`", name)
	case pools.Busy:
		return txn.Refuse("NODE_BUSY", subject, "node %s is allocated to %s; wait, or add --when-idle", name, nodes.NameOwnerJobs(n))
	case pools.Reserved:
		reservation := pool.UpcomingReservation(n, m.Reservations.Book(m.View()), m.State.StateTime())
		return txn.Refuse("NODE_RESERVED", subject, "reservation %s needs node %s now or soon; take the node out of it first", reservation.Name, name)
	case pools.KeptByName:
		return txn.Refuse("POOL_KEEPS_NODE", subject, "node %s is in keep_nodes of pool %s", name, config.Name)
	case pools.AtMinimum:
		return txn.Refuse("POOL_KEEPS_NODE", subject, "without node %s, pool %s would be below its minimum of %d", name, config.Name, config.MinNodes)
	case pools.ReplacementsExhausted:
		return txn.Refuse("POOL_KEEPS_NODE", subject, "node %s is not replaced, because pool %s has reached its %d replacements an hour",
			name, config.Name, config.GetMaxReplacementsPerHour())
	default:
		return txn.Refuse("NODE_POWER_STATE", subject, "node %s is already %s", name, records.DescribePower(n))
	}
}

// stopNodeOf is stopNode for a caller that goes on deciding by the pool's counts.
func (m *Manager) stopNodeOf(pool *pools.Pool, n *apiv1.Node, cause apiv1.PowerCause) {
	pool.NoteRelease(n)
	m.stopNode(n, cause)
}

// stopNode takes a node out of service and ends its machine's credentials. The provider is called afterwards.
func (m *Manager) stopNode(n *apiv1.Node, cause apiv1.PowerCause) *apiv1.Node {
	if !pools.IsPersistent(pools.Configured(m.View(), n.Power.Pool)) {
		identity.RevokePoolMachine(m.Tx, n.Spec.Name)
	}
	// What went on through the node's silence is not known to have ended until the machine is gone.
	mayRunWork := len(m.LiveAttemptsOn(n.Number)) > 0
	m.State.Touch(n.Number)
	return m.ChangeNode(n, func(n *apiv1.Node) {
		wasLost := n.Power.State == pools.Up && n.State == records.NodeDown
		m.enterPowerState(n, pools.Stopping, cause)
		n.Power.WasLost = wasLost && n.Power.Machine != ""
		if n.State == records.NodeUp {
			n.Epoch++
		}
		n.State, n.Suspect, n.LostOnSilence = records.NodeDown, false, mayRunWork
		if !n.Drain {
			clearReason(n)
		}
	})
}

func clearReason(n *apiv1.Node) { n.Reason, n.ReasonBy, n.ReasonTime = "", "", nil }

// releaseWhenIdle marks a copy of a node, and drains it so that it does become idle. An eviction stays the cause, because its machine
// goes in any case.
func releaseWhenIdle(n *apiv1.Node, cause apiv1.PowerCause, now *timestamppb.Timestamp) {
	if !nodes.HasLastingDrain(n) {
		nodes.Undrain(n)
		n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, "powering down", txn.PoolSubject(n.Power.Pool), now
	}
	if n.Power.ReleaseWhenIdle && n.Power.Cause == causeEvicted {
		return
	}
	n.Power = proto.CloneOf(n.Power)
	n.Power.ReleaseWhenIdle, n.Power.Cause = true, cause
}

// IsDueForRelease reports whether a node waits for its release and is idle, or was evicted and is lost.
func IsDueForRelease(n *apiv1.Node) bool {
	if !n.GetPower().GetReleaseWhenIdle() {
		return false
	}
	return len(n.Owners) == 0 || (n.Power.Cause == causeEvicted && n.State == records.NodeDown)
}

// NodeChanged implements store.NodeObserver.
func (m *Manager) NodeChanged(_, n *apiv1.Node) { m.noteDueForRelease(n) }

func (m *Manager) noteDueForRelease(n *apiv1.Node) {
	if IsDueForRelease(n) {
		m.dueForRelease = append(m.dueForRelease, n.Number)
	}
}

// ReleaseDueNodes releases the marked nodes that the command has left idle. The end of a restore looks at them again.
func (m *Manager) ReleaseDueNodes() {
	due := m.dueForRelease
	for _, number := range due {
		if n := m.State.Node(number); IsDueForRelease(n) && records.OpenRestore(m.View()) == nil {
			m.stopNode(n, n.Power.Cause)
		}
	}
	m.dueForRelease = due[:0]
}

// finishPower records that machines are gone. A provider that saw it may also say so of a node that nobody released.
func (m *Manager) finishPower(numbers []uint32, finish *logv1.FinishPower) {
	if finish.Confirmed {
		for _, n := range m.nodesOfRequests(numbers, finish.Requests, pools.Up) {
			m.stopNode(n, causeEvicted)
		}
		m.Devices.ReleaseUnusableKept()
	}
	names := map[string]map[string]bool{} // of each pool
	for _, n := range m.nodesOfRequests(numbers, finish.Requests, pools.Stopping) {
		config := pools.Configured(m.View(), n.Power.Pool)
		n = m.powerDown(m.leaveMachine(m.endWorkOfMachine(n, finish.Confirmed)), config)
		if names[config.Name] == nil {
			names[config.Name] = pools.NameSet(config)
		}
		if !names[config.Name][n.Spec.Name] && !hasMachine(n) {
			m.PutNode(nodes.RemovedRecord(n, m.Revision, m.Now()))
		}
		m.State.Touch(n.Number)
	}
}

// endWorkOfMachine ends the attempts that a released node still has. Only the provider's confirmation confirms their cleanup.
func (m *Manager) endWorkOfMachine(n *apiv1.Node, confirmed bool) *apiv1.Node {
	n = m.Nodes.MarkConfirmedDead(m.State.Node(n.Number))
	if !confirmed {
		m.Nodes.EndOnNode(n, fmt.Sprintf("node %s was lost and handed back to its provider", n.Spec.Name), 0)
		return m.State.Node(n.Number)
	}
	m.Nodes.EndOnNode(n, fmt.Sprintf("the machine of node %s is gone", n.Spec.Name), n.Epoch)
	return m.Nodes.FenceEndedAttempts(n, n.Epoch, true)
}

// powerDown makes a stopping node requestable again.
func (m *Manager) powerDown(n *apiv1.Node, config *apiv1.NodePool) *apiv1.Node {
	if n.Reboot != nil {
		n = m.Nodes.CompleteReboot(n)
	}
	return m.ChangeNode(n, func(n *apiv1.Node) {
		m.enterPowerState(n, pools.Down, n.Power.Cause)
		if !pools.IsPersistent(config) {
			forgetMachine(n)
		}
		if pools.IsDrainedForRelease(n) {
			nodes.Undrain(n)
		}
		restoreShape(n, config)
		if len(n.Owners) == 0 { // Pods share the boot id of their host, so an old one may return.
			n.Instance, n.FormerBootIds = &apiv1.Instance{}, nil
		}
	})
}

// forgetMachine clears from a copy of a node what was found of its last machine. An operator's drain is about the name, and stays.
func forgetMachine(n *apiv1.Node) {
	n.Conditions, n.GpusUnusableMask, n.CpusUnusableMask, n.HealthDrainWithheld = nil, nil, nil, false
	n.Faults, n.Untested, n.LaunchFailures, n.Shortfall = nil, false, 0, nil
	if !isDrainedByOperator(n) && !n.Power.Undersized {
		nodes.Undrain(n)
	}
}

func isDrainedByOperator(n *apiv1.Node) bool {
	return nodes.HasLastingDrain(n) && n.DrainCause != records.SiteScriptCause && n.ReasonBy != "muster" && !pools.IsDrainedForRelease(n)
}

// IsEvictionNotice reports whether a node's agent drains that node with a deadline, as it does when its machine is being taken away.
func IsEvictionNotice(v *state.View, p *apiv1.Principal, r *apiv1.UpdateNodesRequest) bool {
	isOwnNode := p.Kind == records.NodeKind && slices.Equal(r.GetNames(), []string{p.Name})
	return v.Level() >= level.NodePools && isOwnNode && r.GetDrain() && r.EndWorkAfterS > 0
}

// EvictNode drains a node at its own request. A pool releases it once its jobs have left.
func (m *Manager) EvictNode(n *apiv1.Node, reason string) *apiv1.Node {
	keepsItsDrain := n.Drain && attempts.ReturnsAfterEviction(m.View(), n)
	if pools.IsOff(n) || keepsItsDrain {
		return n
	}
	if !isDrainedByOperator(n) {
		n = m.Nodes.Drain(n, reason)
	}
	if n.Power == nil {
		return n
	}
	return m.ChangeNode(n, func(n *apiv1.Node) { releaseWhenIdle(n, causeEvicted, m.Now()) })
}

// ResumePoolNode withdraws an operator's release that waits, and lets a name be requested whose last machine was too small.
// It also ends the wait for a machine after a restore, and the drain of the machine that a pod is on.
func (m *Manager) ResumePoolNode(n *apiv1.Node) *apiv1.Node {
	n = m.ruleOutLostMachine(n)
	if machine := n.GetPower().GetMachine(); machine != "" {
		m.undrainMachine(machine)
	}
	isWaiting := n.GetPower().GetReleaseWhenIdle() && (n.Power.Cause == records.CauseOperator || n.Power.Cause == pools.MachineClosed)
	if !isWaiting && !n.GetPower().GetUndersized() {
		return n
	}
	return m.changeNodePower(n, func(power *apiv1.NodePower) {
		power.ReleaseWhenIdle = power.ReleaseWhenIdle && !isWaiting
		power.Undersized = false
	})
}
