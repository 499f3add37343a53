package contact

import (
	"context"
	"math/rand/v2"
	"time"
)

// An agent keeps a connection to the controller that it would turn to next, so that a failover needs no TLS handshake. In a large
// cluster it also returns to its home controller once that is back. Otherwise two failovers would leave three quarters of the nodes
// with one controller.

const (
	// standbyProbeInterval is how soon that controller is probed, which opens the connection. Probes every
	// standbyKeepOpenInterval then keep it open: a controller closes it after three minutes.
	standbyProbeInterval    = 25 * time.Second
	standbyKeepOpenInterval = 150 * time.Second
	// probeSpreadPerNode gives the controllers under 70 probes a second, up to a spread of standbyKeepOpenInterval.
	probeSpreadPerNode = 15 * time.Millisecond
	// outageProbeFactor spreads the probes further after an outage, when other nodes may still wait for a lease.
	outageProbeFactor = 2
)

type standby struct {
	// address is the controller that answered the last probe; empty if the connection may have ended since.
	address              string
	lastProbe, notBefore time.Duration
}

// noteStandby follows the result of any call. A failure, or news of the controllers, suggests that one of them has stopped. The
// probes that follow are put off and spread, because the handshakes of a whole cluster would hold up its renewals.
func (l *syncLoop) noteStandby(r result) {
	switch {
	case r.call.relayed || r.call.isHomeward:
	case r.call.probe && r.err == nil:
		l.standby.address = r.call.address
	case r.err != nil || len(r.res.GetMembers()) > 0:
		delay := l.pace.retry/2 + rand.N(l.pace.probeSpread+1)
		if l.cfg.Now() >= r.call.leaseEnd {
			delay *= outageProbeFactor
		}
		l.standby.address, l.standby.notBefore = "", l.cfg.Now()+delay
	}
}

// probeIfDue follows a successful call. After one through a relay, the probe tries the direct route.
func (l *syncLoop) probeIfDue(ctx context.Context, answered *call) {
	due := max(l.standby.lastProbe+standbyProbeInterval, l.standby.notBefore)
	if answered.relayed {
		due = l.standby.lastProbe + directProbeInterval
	} else if l.standby.address == l.cfg.Members.Standby() && l.pace.isSet() {
		due = l.standby.lastProbe + standbyKeepOpenInterval
	}
	if l.cfg.Now() > due {
		l.standby.lastProbe = l.cfg.Now()
		isAway := l.pace.isCrowded() && !answered.relayed && l.cfg.Members.InUse() != l.cfg.Members.Home()
		l.send(ctx, &call{probe: true, isHomeward: isAway})
	}
}

// returnHome follows a homeward probe, and reports whether the agent has moved. If not, it probes the standby after all.
func (l *syncLoop) returnHome(ctx context.Context, r result) (moved bool) {
	if r.res.GetGrant() == nil {
		l.send(ctx, &call{probe: true})
		return false
	}
	l.standby.address = l.cfg.Members.InUse()
	l.cfg.Members.MoveTo(r.call.address)
	return true
}
