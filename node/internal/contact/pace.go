package contact

import (
	"time"

	"github.com/muster-hpc/muster/ops/wake"
)

// A node with witnesses loses nothing when its lease expires for a while. It can therefore sync less often, and need not hurry when
// the controllers are down or overloaded.

const (
	// restingHoldShare divides the lease. An idle Sync is answered with its grant; one that takes longer than this part tells of trouble.
	restingHoldShare = 6
	// retryPerNode spreads the retries of a whole cluster: controllers that return get under 500 calls a second.
	retryPerNode = 3 * time.Millisecond
	// leasedRetryShare divides the lease. It bounds the back-off while the lease can still be renewed in time.
	leasedRetryShare = 5
)

// Pace says how a node with witnesses spaces its Syncs.
type Pace struct {
	lease time.Duration
	// retry is the back-off while the node has no lease.
	retry time.Duration
}

// PaceFor returns the pace in a cluster with a number of nodes.
func PaceFor(lease time.Duration, nodes uint32) Pace {
	return Pace{lease: lease, retry: min(time.Duration(nodes)*retryPerNode, lease)}
}

// isCrowded reports whether the cluster is so large that the usual retries would keep the controllers from electing a leader.
func (p Pace) isCrowded() bool { return p.retry > syncRetryMax }

func (p Pace) isSet() bool { return p.lease > 0 }

// applyPace adjusts a Sync that is no probe.
func (l *syncLoop) applyPace(c *call, next Sync) {
	switch {
	case !next.Pace.isSet():
	case next.LeaseLeft == 0: // A grant is answered at once, however long the hold is.
		next.Request.HoldMs = uint32((next.Pace.lease / 3).Milliseconds())
	case l.isIdle && !c.relayed && l.cfg.Wakeups != nil:
		next.Request.MayRest = true
		next.Request.HoldMs = uint32((next.Pace.lease / restingHoldShare).Milliseconds())
	}
}

// backOff returns the pause after a call, once all controllers have failed for a number of rounds.
func (l *syncLoop) backOff(failed *call, rounds int) time.Duration {
	switch {
	case !l.pace.isCrowded():
		doublings := min(rounds-1, 10) // more could overflow
		return wake.Jitter(min(syncRetryMin<<doublings, syncRetryMax))
	case l.cfg.Now() < failed.leaseEnd:
		return wake.Jitter(min(l.pace.retry, l.pace.lease/leasedRetryShare))
	}
	return wake.Jitter(l.pace.retry)
}

// isWaitingInCrowd reports whether a call of a large cluster's node has ended without a lease.
func (l *syncLoop) isWaitingInCrowd(c *call) bool {
	return l.pace.isCrowded() && l.lastGrant < c.sentAt && l.cfg.Now() >= c.leaseEnd
}
