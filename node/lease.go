package node

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/lease/peers"
)

// This file connects the lease (package lease) and the poll of peers (package peers) to the steps that depend on them.

// WitnessFile in the agent's directory has a WitnessRecord.
const WitnessFile = peers.File

// witnessShare divides the fence window: a supervisor gives its agent one part to move the deadline, and uses the other to ask the
// peers itself. An agent polls every third of the window, and may wait for answers for another third.
const witnessShare = 2

// Lease is what is left of the node's lease, 0 if it has none. known is false while the agent has run too briefly to tell an
// expired lease from one that is about to be granted. An agent and a lease keeper give the same answer: the latest lease of either.
func (a *Agent) Lease() (left time.Duration, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.control.withdrawn {
		return 0, false // The leader does not count this node as overdue, so its peers must not take it for a sign of an outage.
	}
	return a.lease.RemainingOnNode(a.peerBook.LeaseLength())
}

// withdrawFromPeers stops answering peers' questions about the lease until the node is admitted again.
func (a *Agent) withdrawFromPeers() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.control.withdrawn = true
}

// applyGrant renews the lease and passes the new deadline to the supervisors of self-fencing steps. a.mu is held.
func (a *Agent) applyGrant(controller string, grant *nodev1.Grant) {
	previous := a.lease.Deadline()
	renewal, ok := a.lease.ApplyGrant(grant)
	if !ok {
		return
	}
	if !renewal.WasValid {
		a.work.Notify() // steps may be waiting for a lease
		a.poller.LeaseRenewed()
		a.extender.WorkChanged()
	}
	if renewal.Regained {
		a.log.Info("contact with the control plane is regained, the node has a lease again", "controller", controller, "away_for", renewal.Gap)
	}
	a.observer().LeaseRenewed(a.lease.Remaining())
	a.armLeaseTimer()
	a.pushDeadline(previous)
}

// armLeaseTimer has checkLeaseExpiry called when the lease ends. a.mu is held.
func (a *Agent) armLeaseTimer() {
	if a.leaseTimer != nil {
		a.leaseTimer.Stop()
	}
	if !a.stopped {
		a.leaseTimer = time.AfterFunc(max(time.Millisecond, a.lease.Remaining()), a.checkLeaseExpiry)
	}
}

// checkLeaseExpiry logs the loss of the lease, once, and starts the poll of peers.
func (a *Agent) checkLeaseExpiry() {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.stopped:
	case a.lease.IsValid(): // timers do not run on the boot-time clock
		a.armLeaseTimer()
	case a.lease.MarkLost():
		a.poller.LeaseLost()
		a.observer().LeaseExpired()
		a.log.Warn("the lease is lost: no controller renewed it; nothing starts until one does, and self-fencing steps are killed "+
			"at the deadline unless other nodes extend it",
			"since_last_grant", (a.boot() - a.lease.RenewedAt()).Round(time.Millisecond),
			"deadline_in", (a.lease.Deadline() - a.boot()).Round(time.Millisecond),
			"tried", a.lease.FailedControllers(), "asks_now", a.members.InUse())
	}
}

// nextPeerPoll is peers.PollerConfig.NextPoll.
func (a *Agent) nextPeerPoll() (peers.Poll, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	needed := !a.lease.IsValid() && a.hasStep((*step).selfFences) && !a.extender.HasWitnesses()
	return peers.Poll{Peers: a.peerBook.Peers(), FenceWindow: a.peerBook.FenceWindow()}, needed
}

// extendDeadline is peers.PollerConfig.Extend. The lease stays expired, so nothing starts.
func (a *Agent) extendDeadline(deadline time.Duration, asked *nodev1.PeerBook) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.handover.Superseded() {
		return
	}
	previous := a.lease.Deadline()
	extension, ok := a.lease.ExtendDeadline(deadline)
	if !ok {
		return
	}
	if extension.First {
		a.log.Warn("too many nodes have no lease for any to be declared lost; self-fencing steps keep running until a controller answers",
			"nodes", asked.GetNodes(), "limit", asked.GetLimit())
	}
	a.pushDeadline(previous)
}

// pushDeadline passes the deadline to the supervisors of self-fencing steps, and rearms the timers that back them up.
// previous is the node's deadline before it moved, or 0. a.mu is held.
func (a *Agent) pushDeadline(previous time.Duration) {
	for _, at := range a.attempts {
		for _, s := range at.steps {
			if !s.selfFences() {
				continue
			}
			s.deadline = a.lease.Deadline() + s.fenceDelay()
			previousHadPassed := previous != 0 && a.boot() >= previous+s.fenceDelay()
			switch {
			case s.end != nil: // the timer of its end is running
			case previousHadPassed && s.phase == PhasePreparing:
				// The controllers may have written the attempt off meanwhile, and would then never order its end.
				a.abortPrepare(s, "the node had lost contact with the controllers for too long while the step was being prepared")
				s.cancelPrepare()
			default:
				a.armDeadline(s, s.deadline)
			}
			s.kick.Notify()
		}
	}
}

// selfFences reports whether an attempt must end at the fencing deadline, or a fence delay after it.
func selfFences(order *nodev1.DesiredAttempt) bool {
	return order.GetStopsItself() || fenceDelayOf(order) > 0
}

func fenceDelayOf(order *nodev1.DesiredAttempt) time.Duration {
	return time.Duration(order.GetFenceDelayMs()) * time.Millisecond
}

// selfFences reports whether the step is live and has a deadline. a.mu is held.
func (s *step) selfFences() bool { return s.record.GetOrder().GetStopsItself() && !s.phase.over() }

// selfFencesAtOnce reports whether the step is live and must end at the node's own deadline. a.mu is held.
func (s *step) selfFencesAtOnce() bool { return s.selfFences() && s.fenceDelay() == 0 }

// fenceDelay is how long the step outlives the node's deadline. a.mu is held.
func (s *step) fenceDelay() time.Duration { return fenceDelayOf(s.record.GetOrder()) }

// hasStep reports whether any step of an open attempt meets a condition. a.mu is held.
func (a *Agent) hasStep(condition func(*step) bool) bool {
	for _, at := range a.openAttempts() {
		for _, s := range at.steps {
			if condition(s) {
				return true
			}
		}
	}
	return false
}

// planWitness returns the command with which a supervisor asks the peers when no agent moves its deadline; nil if there is none.
// A step with a fence delay also needs it after the node's own deadline, from which on the agent asks no more.
func planWitness(program []string, agentDir string, fenceWindow, fenceDelay time.Duration) *supervisorv1.Witness {
	if len(program) == 0 || fenceWindow == 0 {
		return nil
	}
	share := cmp.Or(fenceDelay, fenceWindow) / witnessShare
	shareMS := uint32(share.Milliseconds())
	command := append(slices.Clone(program), "--dir", agentDir, "--for", strconv.Itoa(int(shareMS)*9/10)+"ms")
	if fenceDelay > 0 {
		command = append(command, "--fence-delay", fenceDelay.String())
	}
	return &supervisorv1.Witness{Command: command, BeforeMs: shareMS, TimeoutMs: shareMS}
}
