package contact

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/membership"
)

// Reasons in the refusals of controllers.
const (
	reasonWrongCluster = "WRONG_CLUSTER"
	reasonSuperseded   = "SUPERSEDED"
	reasonNameTaken    = "NODE_NAME_TAKEN"
	reasonNotYourNode  = "NOT_YOUR_NODE"
	reasonHostRemoved  = "HOST_REMOVED"
)

// Route calls controllers. Implementations are safe for concurrent use.
type Route interface {
	// Join calls one controller by its API address.
	Join(ctx context.Context, address string, req *nodev1.JoinRequest) (*nodev1.JoinResponse, error)
	// Sync calls one controller by its API address.
	Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error)
	// GetBlob asks any controller.
	GetBlob(ctx context.Context, req *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error)
}

// Relay is a Route through other nodes.
type Relay interface {
	Route
	// Turn drops the current connections, so that the next call tries another node.
	Turn()
}

// Config is the input of a Client.
type Config struct {
	Direct Route
	// Relay is nil if there is no such route. HasPeers reports whether any node is known that could relay.
	Relay    Relay
	HasPeers func() bool
	// Refusal returns the detail in an error of a Route, or nil.
	Refusal func(error) *apiv1.ErrorDetail
	// Members selects the controller.
	Members *membership.Membership
	// Wakeups receives when the direct route's controller has news for a resting agent, or is gone; nil means that the agent never rests.
	Wakeups <-chan struct{}
	// Now is the boot-time clock.
	Now func() time.Duration
	Log *slog.Logger
}

// Client is a node's connection to the control plane.
type Client struct {
	cfg     Config
	relayed atomic.Bool
	// lists is nil until a controller has shown that it can leave out the lists that the agent has.
	lists atomic.Pointer[longLists]
}

// New returns a client that starts with the direct route.
func New(cfg Config) *Client { return &Client{cfg: cfg} }

// IsRelayed reports whether calls go through another node.
func (c *Client) IsRelayed() bool { return c.relayed.Load() }

// GetBlob asks any controller, by the route that Syncs take. It is safe for concurrent use.
func (c *Client) GetBlob(ctx context.Context, req *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error) {
	return c.route(c.IsRelayed()).GetBlob(ctx, req)
}

func (c *Client) route(relayed bool) Route {
	if relayed {
		return c.cfg.Relay
	}
	return c.cfg.Direct
}

// relayMayHelp reports whether a call failed in silence. A refusal, or a closed port, would be the same through any node.
func (c *Client) relayMayHelp(err error) bool {
	if err == nil || c.cfg.Relay == nil || !c.cfg.HasPeers() {
		return false
	}
	return c.cfg.Refusal(err) == nil && !errors.Is(err, syscall.ECONNREFUSED)
}

// setRelayed chooses the route, and reports whether that changed it.
func (c *Client) setRelayed(relayed bool, address string) bool {
	if c.relayed.Swap(relayed) == relayed {
		return false
	}
	if relayed {
		c.cfg.Log.Warn("no controller is reachable directly; relaying through another node", "controller", address)
	} else {
		c.cfg.Log.Info("stopped relaying through another node", "controller", address)
	}
	return true
}
