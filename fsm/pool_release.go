package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// releasePower hands machines back. Each node is released or refused by itself.
func (m *Machine) releasePower(numbers []uint32, r *logv1.ReleasePower) *logv1.Result {
	if !slices.Contains([]apiv1.PowerCause{causeIdle, causeOperator, causeReplacement, causeEvicted}, r.Cause) {
		return txn.Refused(txn.Refuse("COMMAND_MALFORMED", "cause", "%s is no cause for releasing nodes", r.Cause))
	}
	if r.WhenIdle && r.Cause != causeOperator && r.Cause != causeEvicted {
		return txn.Refused(txn.Refuse("COMMAND_MALFORMED", "when_idle", "only an operator's release and an eviction wait until a node is idle"))
	}
	opened := &openPools{v: &m.s.View}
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
	return &logv1.Result{Refusals: boundNodeRefusals(refusals)}
}

func (m *Machine) releasePoolNode(pool *pools.Pool, n *apiv1.Node, r *logv1.ReleasePower) *apiv1.ErrorDetail {
	now := m.s.StateTime()
	obstacle := pool.ReleaseObstacle(n, r.Cause, m.reservations.Book(&m.s.View), now)
	switch {
	case m.maySuspendLostMachine(n, r.Cause):
		m.stopNodeOf(pool, n, r.Cause)
		return nil
	case obstacle == pools.AlreadyReleased && r.Cause == causeOperator:
		return nil
	case r.WhenIdle && obstacle != pools.AlreadyReleased && obstacle != pools.Reserved && len(n.Owners) > 0:
		m.changeNode(n, func(n *apiv1.Node) { releaseWhenIdle(n, r.Cause, m.now()) })
		return nil
	case obstacle != pools.NoObstacle:
		return m.refuseRelease(pool, n, obstacle)
	}
	if r.Cause == causeReplacement {
		m.changePoolStatus(pool.Config.Name, func(status *apiv1.PoolStatus) {
			status.ReplacementTimes = append(slices.Clone(pool.RecentReplacements(now)), m.now())
			pool.Status = status
		})
	}
	m.stopNodeOf(pool, n, r.Cause)
	return nil
}

func (m *Machine) refuseRelease(pool *pools.Pool, n *apiv1.Node, obstacle pools.Obstacle) *apiv1.ErrorDetail {
	name, subject, config := n.Spec.Name, nodeSubject(n), pool.Config
	switch obstacle {
	case pools.RestoreOpen:
		return txn.Refuse("RESTORE_OPEN", subject, "node %s is not released before every node has reported after the restore or is fenced", name)
	case pools.AwaitsAdoption:
		return txn.Refuse("NODE_BUSY", subject, "node %s may run jobs from before the restore that are not adopted yet; see `muster nodes show %[1]s`", name)
	case pools.Busy:
		return txn.Refuse("NODE_BUSY", subject, "node %s is allocated to %s; wait, or add --when-idle", name, nameOwnerJobs(n))
	case pools.Reserved:
		reservation := pool.UpcomingReservation(n, m.reservations.Book(&m.s.View), m.s.StateTime())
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
func (m *Machine) stopNodeOf(pool *pools.Pool, n *apiv1.Node, cause apiv1.PowerCause) {
	pool.NoteRelease(n)
	m.stopNode(n, cause)
}

// stopNode takes a node out of service and ends its machine's credentials. The provider is called afterwards.
func (m *Machine) stopNode(n *apiv1.Node, cause apiv1.PowerCause) *apiv1.Node {
	if !pools.IsPersistent(pools.Configured(&m.s.View, n.Power.Pool)) {
		identity.RevokePoolMachine(m.tx(), n.Spec.Name)
	}
	// What went on through the node's silence is not known to have ended until the machine is gone.
	mayRunWork := len(m.liveAttemptsOn(n.Number)) > 0
	m.s.Touch(n.Number)
	return m.changeNode(n, func(n *apiv1.Node) {
		wasLost := n.Power.State == pools.Up && n.State == nodeDown
		m.enterPowerState(n, pools.Stopping, cause)
		n.Power.WasLost = wasLost && n.Power.Machine != ""
		if n.State == nodeUp {
			n.Epoch++
		}
		n.State, n.Suspect, n.LostOnSilence = nodeDown, false, mayRunWork
		if !n.Drain {
			clearReason(n)
		}
	})
}

func clearReason(n *apiv1.Node) { n.Reason, n.ReasonBy, n.ReasonTime = "", "", nil }

// releaseWhenIdle marks a copy of a node, and drains it so that it does become idle. An eviction stays the cause, because its machine
// goes in any case.
func releaseWhenIdle(n *apiv1.Node, cause apiv1.PowerCause, now *timestamppb.Timestamp) {
	if !hasLastingDrain(n) {
		undrain(n)
		n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, "powering down", txn.PoolSubject(n.Power.Pool), now
	}
	if n.Power.ReleaseWhenIdle && n.Power.Cause == causeEvicted {
		return
	}
	n.Power = proto.CloneOf(n.Power)
	n.Power.ReleaseWhenIdle, n.Power.Cause = true, cause
}

// isDueForRelease reports whether a node waits for its release and is idle, or was evicted and is lost.
func isDueForRelease(n *apiv1.Node) bool {
	if !n.GetPower().GetReleaseWhenIdle() {
		return false
	}
	return len(n.Owners) == 0 || (n.Power.Cause == causeEvicted && n.State == nodeDown)
}

func (m *Machine) noteDueForRelease(n *apiv1.Node) {
	if isDueForRelease(n) {
		m.dueForRelease = append(m.dueForRelease, n.Number)
	}
}

// releaseDueNodes releases the marked nodes that the command has left idle. The end of a restore looks at them again.
func (m *Machine) releaseDueNodes() {
	due := m.dueForRelease
	for _, number := range due {
		if n := m.s.Node(number); isDueForRelease(n) && records.OpenRestore(&m.s.View) == nil {
			m.stopNode(n, n.Power.Cause)
		}
	}
	m.dueForRelease = due[:0]
}

// finishPower records that machines are gone. A provider that saw it may also say so of a node that nobody released.
func (m *Machine) finishPower(numbers []uint32, finish *logv1.FinishPower) {
	if finish.Confirmed {
		for _, n := range m.nodesOfRequests(numbers, finish.Requests, pools.Up) {
			m.stopNode(n, causeEvicted)
		}
		m.releaseUnusableKept()
	}
	names := map[string]map[string]bool{} // of each pool
	for _, n := range m.nodesOfRequests(numbers, finish.Requests, pools.Stopping) {
		config := pools.Configured(&m.s.View, n.Power.Pool)
		n = m.powerDown(m.leaveMachine(m.endWorkOfMachine(n, finish.Confirmed)), config)
		if names[config.Name] == nil {
			names[config.Name] = pools.NameSet(config)
		}
		if !names[config.Name][n.Spec.Name] && !hasMachine(n) {
			m.putNode(removedRecord(n, m.rev, m.now()))
		}
		m.s.Touch(n.Number)
	}
}

// endWorkOfMachine ends the attempts that a released node still has. Only the provider's confirmation confirms their cleanup.
func (m *Machine) endWorkOfMachine(n *apiv1.Node, confirmed bool) *apiv1.Node {
	n = m.markConfirmedDead(m.s.Node(n.Number))
	if !confirmed {
		m.endOnNode(n, fmt.Sprintf("node %s was lost and handed back to its provider", n.Spec.Name), 0)
		return m.s.Node(n.Number)
	}
	m.endOnNode(n, fmt.Sprintf("the machine of node %s is gone", n.Spec.Name), n.Epoch)
	return m.fenceEndedAttempts(n, n.Epoch, true)
}

// powerDown makes a stopping node requestable again.
func (m *Machine) powerDown(n *apiv1.Node, config *apiv1.NodePool) *apiv1.Node {
	if n.Reboot != nil {
		n = m.completeReboot(n)
	}
	return m.changeNode(n, func(n *apiv1.Node) {
		m.enterPowerState(n, pools.Down, n.Power.Cause)
		if !pools.IsPersistent(config) {
			forgetMachine(n)
		}
		if pools.IsDrainedForRelease(n) {
			undrain(n)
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
		undrain(n)
	}
}

func isDrainedByOperator(n *apiv1.Node) bool {
	return hasLastingDrain(n) && n.DrainCause != siteScriptCause && n.ReasonBy != "muster" && !pools.IsDrainedForRelease(n)
}

// isEvictionNotice reports whether a node's agent drains that node with a deadline, as it does when its machine is being taken away.
func isEvictionNotice(v *View, p *apiv1.Principal, r *apiv1.UpdateNodesRequest) bool {
	isOwnNode := p.Kind == nodeKind && slices.Equal(r.GetNames(), []string{p.Name})
	return v.Level() >= level.NodePools && isOwnNode && r.GetDrain() && r.EndWorkAfterS > 0
}

// evictNode drains a node at its own request. A pool releases it once its jobs have left.
func (m *Machine) evictNode(n *apiv1.Node, reason string) *apiv1.Node {
	keepsItsDrain := n.Drain && returnsAfterEviction(&m.s.View, n)
	if pools.IsOff(n) || keepsItsDrain {
		return n
	}
	if !isDrainedByOperator(n) {
		n = m.drain(n, reason)
	}
	if n.Power == nil {
		return n
	}
	return m.changeNode(n, func(n *apiv1.Node) { releaseWhenIdle(n, causeEvicted, m.now()) })
}

// resumePoolNode withdraws an operator's release that waits, and lets a name be requested whose last machine was too small.
// It also ends the wait for a machine after a restore, and the drain of the machine that a pod is on.
func (m *Machine) resumePoolNode(n *apiv1.Node) *apiv1.Node {
	n = m.ruleOutLostMachine(n)
	if machine := n.GetPower().GetMachine(); machine != "" {
		m.undrainMachine(machine)
	}
	isWaiting := n.GetPower().GetReleaseWhenIdle() && (n.Power.Cause == causeOperator || n.Power.Cause == pools.MachineClosed)
	if !isWaiting && !n.GetPower().GetUndersized() {
		return n
	}
	return m.changeNodePower(n, func(power *apiv1.NodePower) {
		power.ReleaseWhenIdle = power.ReleaseWhenIdle && !isWaiting
		power.Undersized = false
	})
}
