package contact

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// relaySlack is the least slack of a relayed Sync, which needs two more handshakes.
	relaySlack = 2 * time.Second
	// relayRetryMin and relayRetryMax bound the back-off between probes for a relay. When all controllers are down, every node probes.
	relayRetryMin = time.Second
	relayRetryMax = 10 * time.Second
	// directProbeInterval is how often the direct route is probed while Syncs are relayed. That costs other nodes nothing.
	directProbeInterval = 5 * time.Second
)

// relaySearch paces the probes for a relay.
type relaySearch struct {
	probing   bool
	notBefore time.Duration
	failures  int
}

// searchRelay follows a failed Sync. It gives up a relay that failed, and probes for one beside the next direct try.
func (l *syncLoop) searchRelay(ctx context.Context, failed result) {
	if failed.call.relayed {
		l.setRelayed(false, failed.call.address)
		l.cfg.Relay.Turn()
	}
	if l.search.probing || l.cfg.Now() < l.search.notBefore || !l.relayMayHelp(failed.err) {
		return
	}
	l.search.probing = true
	l.send(ctx, &call{probe: true, relayed: true})
}

// finishProbe switches to the route of a probe that succeeded, and reports whether the route changed.
func (l *syncLoop) finishProbe(r result) (routeChanged bool) {
	c := r.call
	if r.err == nil {
		if c.relayed {
			l.search = relaySearch{}
		}
		return l.setRelayed(c.relayed, c.address)
	}
	if c.relayed {
		failures := l.search.failures + 1
		delay := wake.BackoffAfter(failures, relayRetryMin, relayRetryMax)
		l.search = relaySearch{failures: failures, notBefore: l.cfg.Now() + wake.Jitter(delay)}
		l.cfg.Relay.Turn()
		l.cfg.Log.Debug("found no relay to a controller", "controller", c.address, "retry_in", delay, "err", r.err)
	}
	return false
}
