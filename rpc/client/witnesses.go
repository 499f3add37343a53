package client

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

const (
	// witnessIdleTimeout closes the connection to a former witness. It is above the pause between an agent's calls to a current one.
	witnessIdleTimeout = 9 * time.Minute
	// maxIdleWitnesses bounds the open files of a leader that asks about many nodes.
	maxIdleWitnesses = 512
)

// Witnesses calls the WitnessService of agents. It is safe for concurrent use.
type Witnesses struct {
	transport *http.Transport
	closed    atomic.Uint64
}

// OpenWitnesses returns Witnesses that show the certificate in config. It makes no connection. It uses HTTP/1.1, whose idle
// connections cost less than those of HTTP/2, and one call at a time is all that a witness gets.
func OpenWitnesses(config *tls.Config) *Witnesses {
	w := new(Witnesses)
	dialer := newSecureDialer(w.dial, config, mostHandshakes)
	dialer.config.NextProtos = []string{"http/1.1"}
	// The messages hold no secret, so the key exchange need not be the post-quantum one, which doubles the cost of a handshake.
	dialer.config.CurvePreferences = []tls.CurveID{tls.CurveP256}
	w.transport = &http.Transport{
		DialTLSContext: dialer.dial, IdleConnTimeout: witnessIdleTimeout, MaxIdleConns: maxIdleWitnesses, DisableCompression: true,
	}
	return w
}

// dial sends no TCP keep-alives, because the witness does.
func (w *Witnesses) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: dialTimeout, KeepAlive: -1}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return countedConn{conn, &w.closed}, nil
}

type countedConn struct {
	net.Conn
	closed *atomic.Uint64
}

func (c countedConn) Close() error {
	c.closed.Add(1)
	return c.Conn.Close()
}

// ClosedConnections returns a number that grows whenever a connection ends, as it does when a witness's agent restarts.
func (w *Witnesses) ClosedConnections() uint64 { return w.closed.Load() }

func (w *Witnesses) at(address string) nodev1connect.WitnessServiceClient {
	return nodev1connect.NewWitnessServiceClient(agentAt(w.transport, address))
}

// Extend asks the witness at an address (host:port) for an extension. The certificate must be a node's.
func (w *Witnesses) Extend(ctx context.Context, address string, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	return w.at(address).Extend(ctx, request)
}

// Inspect asks the witness at an address (host:port) about a node's extensions. The certificate must be a controller's.
func (w *Witnesses) Inspect(ctx context.Context, address string, request *nodev1.InspectRequest) (*nodev1.InspectResponse, error) {
	return w.at(address).Inspect(ctx, request)
}

// Close closes idle connections.
func (w *Witnesses) Close() { w.transport.CloseIdleConnections() }
