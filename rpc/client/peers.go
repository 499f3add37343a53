package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// mostPeerHandshakes bounds the connections to other agents that are being made at a time: all addresses of a peer book of 256 nodes, agent
// and lease keeper on two networks, because those that are silent must not keep the others waiting.
const mostPeerHandshakes = 1024

// Peers speaks with other agents, by the certificate of a node. It keeps connections and is safe for concurrent use. Calls are neither
// retried nor hedged: the caller asks many at once.
type Peers struct {
	config    *tls.Config
	transport *http.Transport
}

// OpenPeers returns Peers that show the certificate in config and check with it whom they speak with. It makes no connection.
func OpenPeers(config *tls.Config) *Peers {
	_, transport := newTransport(config, nil)
	dial := (&net.Dialer{Timeout: dialTimeout, KeepAlive: keepAlivePeriod}).DialContext
	transport.DialTLSContext = newSecureDialer(dial, config, mostPeerHandshakes).dial
	return &Peers{config, transport}
}

// Lease asks the agent at an address (host:port) what is left of its lease.
func (p *Peers) Lease(ctx context.Context, address string) (*nodev1.LeaseResponse, error) {
	return nodev1connect.NewPeerServiceClient(agentAt(p.transport, address)).Lease(ctx, &nodev1.LeaseRequest{})
}

// Greet returns nil if an agent of the cluster answers at an address: it shakes hands on a connection of its own, which a process that was
// stopped does not do, and agents of every version do.
func (p *Peers) Greet(ctx context.Context, address string) error {
	conn, err := (&tls.Dialer{Config: p.config}).DialContext(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("handshake with the agent at %s: %w", address, err)
	}
	_ = conn.Close() // it has answered
	return nil
}

// Close closes idle connections.
func (p *Peers) Close() { p.transport.CloseIdleConnections() }

// ReadGpuLoad asks the agent at an address (host:port) for its latest GPU samples. The certificate must be a controller's.
func (p *Peers) ReadGpuLoad(ctx context.Context, address string) (*nodev1.ReadGpuLoadResponse, error) {
	return nodev1connect.NewGpuLoadServiceClient(agentAt(p.transport, address)).ReadGpuLoad(ctx, &nodev1.ReadGpuLoadRequest{})
}

// ReadTaskLog has the agent at an address (host:port) read a job's output. The certificate must be a controller's.
func (p *Peers) ReadTaskLog(ctx context.Context, address string, request *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error) {
	return nodev1connect.NewTaskLogServiceClient(agentAt(p.transport, address)).ReadTaskLog(ctx, request)
}

// agentAt returns a plain connection to the agent at an address (host:port).
func agentAt(transport *http.Transport, address string) *connect.Client {
	return connect.NewClient(newWire(transport, "https://"+address))
}

// VerifyCheckpoint has the agent at an address (host:port) compare a checkpoint with its files. The certificate must be
// a controller's.
func (p *Peers) VerifyCheckpoint(ctx context.Context, address string, c *apiv1.Checkpoint) (*nodev1.VerifyCheckpointResponse, error) {
	service := nodev1connect.NewCheckpointCheckServiceClient(agentAt(p.transport, address))
	return service.VerifyCheckpoint(ctx, &nodev1.VerifyCheckpointRequest{Checkpoint: c})
}
