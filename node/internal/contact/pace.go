package contact

import "time"

// A node with witnesses loses nothing when its lease expires for a while. It can therefore sync less often, and need not hurry when
// the controllers are down or overloaded.

const (
	// restingHoldShare divides the lease. An idle Sync is answered with its grant; one that takes longer than this part tells of trouble.
	restingHoldShare = 6
	// retryPerNode spreads the retries of a whole cluster: a controller that returns gets about 1,000 calls a second.
	retryPerNode = time.Millisecond
)

// Pace says how a node with witnesses spaces its Syncs.
type Pace struct {
	lease time.Duration
	// maxRetry bounds the back-off while the node has no lease.
	maxRetry time.Duration
}

// PaceFor returns the pace in a cluster with a number of nodes.
func PaceFor(lease time.Duration, nodes uint32) Pace {
	return Pace{lease: lease, maxRetry: max(syncRetryMax, min(time.Duration(nodes)*retryPerNode, lease))}
}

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

// maxRetry bounds the back-off after a call has failed.
func (l *syncLoop) maxRetry(failed *call) time.Duration {
	if l.pace.isSet() && l.cfg.Now() >= failed.leaseEnd {
		return l.pace.maxRetry
	}
	return syncRetryMax
}
