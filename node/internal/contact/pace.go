package contact

import (
	"errors"
	"net"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// A node with witnesses loses nothing when its lease expires for a while. It can therefore sync less often, and need not hurry when
// the controllers are down or overloaded.

const (
	// restingHoldShare divides the lease. An idle Sync is answered with its grant; one that takes longer than this part tells of trouble.
	restingHoldShare = 6
	// retryPerNode spreads the retries of a whole cluster: the controllers get under 500 calls a second, and a third of that after an outage.
	retryPerNode = 3 * time.Millisecond
	// longestRetryLeases bounds the back-off to under half of the least time that an extension leaves.
	longestRetryLeases = 4
	// leasedRetryShare divides the lease. It bounds the back-off while the lease can still be renewed in time.
	leasedRetryShare = 5
)

// Pace says how a node with witnesses spaces its Syncs.
type Pace struct {
	lease time.Duration
	// retry is the time over which the nodes spread their calls, and longestRetry the back-off in a long outage:
	// controllers that return need a TLS handshake with every node.
	retry, longestRetry time.Duration
	// probeSpread is the time over which the nodes connect to their standby controllers anew.
	probeSpread time.Duration
}

// PaceFor returns the pace in a cluster with a number of nodes.
func PaceFor(lease time.Duration, nodes uint32) Pace {
	spread := time.Duration(nodes) * retryPerNode
	return Pace{
		lease: lease, retry: min(spread, lease), longestRetry: min(3*spread, longestRetryLeases*lease),
		probeSpread: min(time.Duration(nodes)*probeSpreadPerNode, standbyKeepOpenInterval),
	}
}

// isCrowded reports whether the cluster is so large that the usual retries would keep the controllers from electing a leader.
func (p Pace) isCrowded() bool { return p.retry > syncRetryMax }

func (p Pace) isSet() bool { return p.lease > 0 }

// applyPace adjusts a Sync that is no probe.
func (l *syncLoop) applyPace(c *call, next Sync) {
	if !next.Pace.isSet() {
		return
	}
	if l.isIdle && !c.relayed && l.cfg.Wakeups != nil {
		next.Request.MayRest = true
		next.Request.HoldMs = uint32((next.Pace.lease / restingHoldShare).Milliseconds())
	}
	if next.LeaseLeft == 0 { // A grant is answered at once, however long the hold is.
		next.Request.HoldMs = uint32((next.Pace.lease / 3).Milliseconds())
	}
}

// backOff returns the pause after a failure, once all controllers have failed for a number of rounds. endsRound says that it is the last of one.
func (l *syncLoop) backOff(failed result, rounds int, endsRound bool) time.Duration {
	sinceGrant := l.cfg.Now() - l.lastGrant
	switch {
	case !l.pace.isCrowded():
		return wake.Jitter(wake.BackoffAfter(rounds, syncRetryMin, syncRetryMax))
	case l.cfg.Now() < failed.call.leaseEnd:
		return wake.Jitter(min(l.pace.retry, l.pace.lease/leasedRetryShare))
	case !couldNotConnect(failed.err) || sinceGrant/2 <= l.pace.retry:
		return l.pace.pauseForBusyController(sinceGrant)
	case endsRound:
		return wake.Jitter(min(sinceGrant, l.pace.longestRetry))
	}
	return 0 // After each long pause all controllers are tried, because some may stay down.
}

func couldNotConnect(err error) bool {
	failure, ok := errors.AsType[*net.OpError](err)
	return ok && failure.Op == "dial"
}

// pauseForBusyController is at most half of the longest pause, so that a node has two tries before it is lost after a minute of silence.
func (p Pace) pauseForBusyController(sinceGrant time.Duration) time.Duration {
	return wake.Jitter(min(max(sinceGrant/2, p.retry), p.longestRetry/2))
}

// isWaitingInCrowd reports whether a call of a large cluster's node has ended without a lease.
func (l *syncLoop) isWaitingInCrowd(c *call) bool {
	return l.pace.isCrowded() && l.lastGrant < c.sentAt && l.cfg.Now() >= c.leaseEnd
}

// noteLateGrant ends a back-off. It may be called from any goroutine.
func (l *syncLoop) noteLateGrant(address string) {
	select {
	case l.lateGrants <- address:
	default:
	}
}
