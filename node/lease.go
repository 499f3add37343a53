package node

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/lease/holder"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// This file connects the lease (package holder) to the steps that depend on it.

// openLease follows loadIdentity: a witness's memory belongs to one instance.
func openLease(a *Agent) *holder.Holder {
	return holder.Open(holder.Config{
		Dir: a.cfg.Dir, Node: a.cfg.Spec.GetName(), Instance: a.instance, IsKeeper: a.cfg.isKeeper(),
		Handover: a.handover, Book: a.peerBook, Peers: a.cfg.Peers, Witnesses: a.cfg.Witnesses,
		BecameValid: a.work.Notify, OutageEnded: a.outageEnded.Notify, Controller: a.members.InUse, Observer: a.cfg.Observer,
		Now: a.boot, Log: a.log, Work: a.selfFencingWork,
		MoveDeadline: func(move func() (time.Duration, bool)) {
			a.mu.Lock()
			defer a.mu.Unlock()
			if previous, hasMoved := move(); hasMoved {
				a.pushDeadline(previous)
			}
		},
	})
}

// Lease is what is left of the node's lease, 0 if it has none. known is false while the agent has run too briefly to tell an
// expired lease from one that is about to be granted. An agent and a lease keeper give the same answer: the latest lease of either.
func (a *Agent) Lease() (left time.Duration, known bool) { return a.lease.RemainingForPeers() }

// WitnessService answers the nodes of which this one is a witness, and the leader's questions about them.
func (a *Agent) WitnessService() nodev1connect.WitnessServiceHandler { return a.lease.WitnessService() }

func (a *Agent) selfFencingWork() holder.Work {
	a.mu.Lock()
	defer a.mu.Unlock()
	isOrderedWithoutDelay := slices.ContainsFunc(a.control.desired, func(order *nodev1.DesiredAttempt) bool {
		return order.GetStopsItself() && workorder.FenceDelay(order) == 0
	})
	return holder.Work{
		HasStep:      a.attempts.hasStep((*step).selfFences),
		HasOrder:     slices.ContainsFunc(a.control.desired, workorder.SelfFences),
		AllHaveDelay: !isOrderedWithoutDelay && !a.attempts.hasStep((*step).selfFencesAtOnce),
	}
}

// pushDeadline passes the node's deadline to the self-fencing steps. previous is the deadline before it moved, or 0. a.mu is held.
func (a *Agent) pushDeadline(previous time.Duration) {
	deadline := a.lease.State().Deadline
	for _, at := range a.attempts.all {
		for _, s := range at.steps {
			if !s.selfFences() {
				continue
			}
			previousHadPassed := previous != 0 && a.boot() >= previous+s.fenceDelay()
			if previousHadPassed && s.phase == reconcile.PhasePreparing && !s.isEnding {
				// The controllers may have written the attempt off meanwhile, and would then never order its end.
				a.abortPrepare(s, "the node had lost contact with the controllers for too long while the step was being prepared")
				s.cancelPrepare()
			}
			s.runner.MoveDeadline(deadline + s.fenceDelay())
		}
	}
}

// selfFences reports whether the step is live and has a deadline. a.mu is held.
func (s *step) selfFences() bool { return s.record.GetOrder().GetStopsItself() && !s.phase.IsOver() }

// selfFencesAtOnce reports whether the step is live and must end at the node's own deadline. a.mu is held.
func (s *step) selfFencesAtOnce() bool { return s.selfFences() && s.fenceDelay() == 0 }

// fenceDelay is how long the step outlives the node's deadline. a.mu is held.
func (s *step) fenceDelay() time.Duration { return workorder.FenceDelay(s.record.GetOrder()) }
