package renewal

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
)

// closePause spreads the reconnections after a CA is retired: 10,000 agents return over ten seconds.
const closePause = time.Millisecond

// Track is the ConnState hook of the daemon's HTTP server.
func (r *Renewer) Track(conn net.Conn, state http.ConnState) {
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch state {
	case http.StateActive, http.StateIdle:
		if r.open == nil {
			r.open = map[*tls.Conn]struct{}{}
		}
		r.open[secure] = struct{}{}
	case http.StateClosed, http.StateHijacked:
		delete(r.open, secure)
	case http.StateNew: // its handshake has not happened
	}
}

func (r *Renewer) openConnections() []*tls.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.open))
}

// watchTrust closes connections whenever a CA leaves ca.pem. TLS checks a certificate only at the handshake, so the
// holder of a retired CA's certificate would otherwise keep its access for as long as it stays connected.
func (r *Renewer) watchTrust(ctx context.Context) {
	var before []*x509.Certificate
	for {
		changed := r.Identity.Changed()
		trusted := r.Identity.Trusted()
		retired := slices.ContainsFunc(before, func(ca *x509.Certificate) bool { return pki.PinOf(ca).Find(trusted) == nil })
		if retired {
			r.closeUntrusted(ctx, trusted)
		}
		before = trusted
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (r *Renewer) closeUntrusted(ctx context.Context, trusted []*x509.Certificate) {
	closed := 0
	for _, conn := range r.openConnections() {
		chain := conn.ConnectionState().PeerCertificates
		if len(chain) == 0 || pki.FindIssuer(chain[0], trusted) != nil {
			continue
		}
		_ = conn.NetConn().Close() // Conn.Close could wait for the peer
		closed++
		if !wake.Sleep(ctx, closePause) {
			return
		}
	}
	r.Log.Info("closed the connections that a retired CA had authenticated", "connections", closed)
}
