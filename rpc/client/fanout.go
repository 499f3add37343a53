package client

import (
	"context"
	"crypto/tls"
	"net/http"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// relayWindow bounds what a relay has received from one child and not yet read. A node frees its spool behind what it has
// sent, so the windows of all hops together must stay below that margin (run.SpoolBehind).
const relayWindow = 64 << 10

// Relays calls other agents for the users of a step. It is for the agent, and safe for concurrent use.
type Relays struct{ transport *http.Transport }

// OpenRelays makes no connection. The configuration must have no certificate, or calls would count as the node's own.
func OpenRelays(anonymous *tls.Config) *Relays {
	_, transport := newTransport(anonymous, nil)
	transport.HTTP2.MaxReceiveBufferPerStream = relayWindow
	return &Relays{transport}
}

// FanOut sends a request to the agent at an address (host:port), with a user's Authorization header.
func (r *Relays) FanOut(ctx context.Context, authorization, address string, request *nodev1.FanOutRequest) (nodev1connect.NodeServiceFanOutClientStream, error) {
	ctx, info := connect.NewClientContext(ctx)
	info.RequestHeader().Set("Authorization", authorization)
	return nodev1connect.NewNodeServiceClient(agentAt(r.transport, address)).FanOut(ctx, request)
}

// Close closes idle connections.
func (r *Relays) Close() { r.transport.CloseIdleConnections() }
