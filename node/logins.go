package node

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/sessions"
	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// UserJobs returns the jobs of a user that have this node, in ascending order. It relies on the node's own records, so it needs no
// controller. A job that is still preparing here counts, because its script may already run on another node.
func (a *Agent) UserJobs(uid uint32) []uint32 { return slices.Sorted(maps.Keys(a.userOrders(uid))) }

// AdoptSession moves the process that opens a user's login session into the last of UserJobs. An error's text is meant for that user.
func (a *Agent) AdoptSession(ctx context.Context, uid uint32, pid int) error {
	if a.handover.Superseded() { // The job may have been cleaned up meanwhile.
		return sessions.ErrNoContact
	}
	return a.sessions.Adopt(ctx, uid, pid)
}

// userOrders is sessions.Config.Jobs.
func (a *Agent) userOrders(uid uint32) map[uint32]*nodev1.DesiredAttempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	orders := map[uint32]*nodev1.DesiredAttempt{}
	for key, at := range a.attempts.all {
		owner := at.record.GetOwner()
		isOver := at.ended || at.reaping || at.record.GetReaped() || at.isOfEarlierBoot
		if owner != nil && owner.Uid == uid && !isOver {
			orders[key.Job] = at.knownOrder(a.control.desired)
		}
	}
	return orders
}

// attemptsPastFenceDelay is sessions.Config.PastDelay. It leaves an attempt with a live step to that step's supervisor, which may have
// obtained a later deadline.
func (a *Agent) attemptsPastFenceDelay() (overdue []confine.Attempt) {
	if !a.lease.HasWitnesses() {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	deadline := a.lease.State().NodeDeadline
	for key, at := range a.attempts.all {
		delay := workorder.FenceDelay(at.knownOrder(a.control.desired))
		hasLiveStep := slices.ContainsFunc(slices.Collect(maps.Values(at.steps)), (*step).selfFences)
		if delay > 0 && deadline != 0 && a.boot() >= deadline+delay && !hasLiveStep {
			overdue = append(overdue, confine.Attempt{Job: key.Job, Number: key.Attempt})
		}
	}
	return overdue
}

func (a *Agent) connectSessions() {
	opened := a.boot()
	a.sessions.Config = sessions.Config{Node: a.isolation, Jobs: a.userOrders, Log: a.log, UntilDeadline: func() time.Duration {
		deadline := a.lease.State().NodeDeadline
		ofUnknownLease := opened + a.peerBook.LeaseLength() + a.peerBook.FenceWindow()
		return cmp.Or(deadline, ofUnknownLease) - a.boot()
	}}
	a.sessions.PastDelay = a.attemptsPastFenceDelay
	if a.cfg.KeeperSetup != nil {
		a.sessions.Unit = a.cfg.KeeperSetup.Unit
	}
}
