package client

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
)

// Bounds of telling progress.
const (
	// heartbeatTimeout is how long an agent that is being restarted is waited for: training waits, too.
	heartbeatTimeout = 2 * time.Second
	// heartbeatPause is the pause before it is told again.
	heartbeatPause = 100 * time.Millisecond
)

// localTransport connects to an agent's socket.
func localTransport(socket string) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
		DisableCompression: true,
		DisableKeepAlives:  true,
	}
}

// Heartbeat tells the agent of this node that a job makes progress. It asks no controller, and gives up after 2 seconds or when ctx ends:
// one heartbeat that is lost does no harm.
func Heartbeat(ctx context.Context, config Config, progress *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	socket := config.socket()
	transport := localTransport(socket)
	defer transport.CloseIdleConnections()
	service := nodev1connect.NewProgressServiceClient(connect.NewClient(newWire(transport, "http://agent")))
	for {
		answer, err := service.Heartbeat(ctx, progress)
		if err == nil {
			return answer, nil
		}
		if judge(err) == final {
			return nil, rpc.Local(err)
		}
		timer := time.NewTimer(heartbeatPause)
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil, rpc.Refuse(connect.CodeUnavailable, "NO_AGENT", socket, fmt.Sprintf(
				"this node's agent is not listening at %s (%s): is muster-agent running here? For another socket set %s",
				socket, rpc.Sentence(err), SocketVariable))
		case <-timer.C:
		}
	}
}
