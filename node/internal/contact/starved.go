package contact

import (
	"context"
	"slices"
	"time"
)

// A controller that is cut off from the leader still answers Syncs, but without grants. So does every controller while there is no
// quorum, and then leaving the one that answers would only delay recovery. The agent therefore stays, asks the standby as well,
// and moves only when the standby grants a lease.

// noteGrant follows a response. It reports whether the agent has moved to the controller that sent it.
func (l *syncLoop) noteGrant(r result) (moved bool) {
	if r.res.GetGrant() == nil {
		return false
	}
	isStillStarved := l.lastGrant < r.call.sentAt
	l.lastGrant = l.cfg.Now()
	if !r.call.seeksGrant || !isStillStarved || l.cfg.Members.Standby() != r.call.address {
		return false
	}
	l.cfg.Log.Warn("a controller grants no leases; using the next one", "controller", l.cfg.Members.InUse(), "next", r.call.address)
	l.cfg.Members.Rotate()
	return true
}

// seekGrantIfStarved asks the standby for a lease if a whole hold has brought none, and the lease cannot afford another hold.
func (l *syncLoop) seekGrantIfStarved(ctx context.Context, answered *call) {
	now := l.cfg.Now()
	isStarved := now-l.lastGrant >= answered.hold && answered.leaseEnd-now < answered.hold+failoverReserve
	isSeeking := slices.ContainsFunc(l.inFlight, func(c *call) bool { return c.seeksGrant })
	hasStandby := l.cfg.Members.Standby() != answered.address
	isBackingOff := l.pace.isSet() && now >= answered.leaseEnd && now-l.lastSeek < l.pace.lease+2*l.pace.retry
	if isStarved && hasStandby && !isSeeking && !isBackingOff && !answered.probe && !answered.relayed {
		l.lastSeek = now
		l.send(ctx, &call{probe: true, seeksGrant: true})
	}
}

// retryAtOnce follows the end of an outage, or an announcement of other addresses. The peers no longer extend the fencing
// deadline, which may come before the back-off or an unanswered Sync is over. Two controllers are asked, because one
// may still be down.
func (l *syncLoop) retryAtOnce(ctx context.Context) {
	l.failures = 0
	l.sendNext(ctx)
	if l.cfg.Members.Standby() != l.cfg.Members.InUse() {
		l.send(ctx, &call{probe: true, seeksGrant: true})
	}
}

const (
	// hurriedTimeout is how long a Sync is awaited after an outage before the next controller is asked too. A late response still counts.
	hurriedTimeout = 500 * time.Millisecond
	// maxHurriedTries covers the time until the default fencing deadline, and bounds the load on controllers that have just returned.
	maxHurriedTries = 6
)

// hurry follows the end of an outage. The only controller that is back may be the last in turn, or its first call may fail on a
// connection to the machine that it replaces.
func (l *syncLoop) hurry(ctx context.Context) {
	l.hurriedTries = maxHurriedTries
	l.retryAtOnce(ctx)
}
