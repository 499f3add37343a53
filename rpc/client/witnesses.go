package client

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

const (
	// witnessIdleTimeout closes the connection to a former witness. It is above the pause between an agent's calls to a current one.
	witnessIdleTimeout = 110 * time.Second
	// maxIdleWitnesses bounds the open files of a leader that asks about many nodes.
	maxIdleWitnesses = 512
)

// Witnesses calls the WitnessService of agents. It is safe for concurrent use.
type Witnesses struct{ transport *http.Transport }

// OpenWitnesses returns Witnesses that show the certificate in config. It makes no connection. It uses HTTP/1.1, whose idle
// connections cost less than those of HTTP/2, and one call at a time is all that a witness gets.
func OpenWitnesses(config *tls.Config) *Witnesses {
	dialer := newSecureDialer((&net.Dialer{Timeout: dialTimeout, KeepAlive: -1}).DialContext, config, mostHandshakes)
	dialer.config.NextProtos = []string{"http/1.1"}
	// The messages hold no secret, so the key exchange need not be the post-quantum one, which doubles the cost of a handshake.
	dialer.config.CurvePreferences = []tls.CurveID{tls.CurveP256}
	return &Witnesses{&http.Transport{
		DialTLSContext: dialer.dial, IdleConnTimeout: witnessIdleTimeout, MaxIdleConns: maxIdleWitnesses, DisableCompression: true,
	}}
}

func (w *Witnesses) at(address string) nodev1connect.WitnessServiceClient {
	return nodev1connect.NewWitnessServiceClient(connect.NewClient(newWire(w.transport, "https://"+address)))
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
