package workload

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// callTimeout bounds one try. It is shorter than most faults, so that some outcomes stay unknown.
	callTimeout = 4 * time.Second
	// clientLifetime is how long a client is used. A new one learns of replaced members and certificates.
	clientLifetime = 20 * time.Second
)

// connection provides a client with current credentials. Unlike client.Open, it can also call one chosen controller as a user.
type connection struct {
	config Config
	// uid is the user whose tokens the connection gets.
	uid int

	mu      sync.Mutex
	current *client.Client
	token   string
	opened  time.Time
}

// call runs one try of a call. The client may be an old one if the agent does not answer.
func (c *connection) call(ctx context.Context, try func(context.Context, *client.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	api, err := c.client(ctx)
	if err != nil {
		return err
	}
	return try(ctx, api)
}

// insist repeats a call until it succeeds or ctx ends, and then returns the last error.
func (c *connection) insist(ctx context.Context, try func(context.Context, *client.Client) error) error {
	for {
		err := c.call(ctx, try)
		if err == nil || !wake.Sleep(ctx, pollInterval) {
			return err
		}
	}
}

func (c *connection) client(ctx context.Context) (*client.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.opened) < clientLifetime {
		return c.current, nil
	}
	if err := c.reopenLocked(ctx); err != nil && c.current == nil {
		return nil, err
	}
	c.opened = time.Now()
	return c.current, nil
}

// withToken prepares one call through Client.Peer, which adds no token.
func (c *connection) withToken(ctx context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, info := connect.NewClientContext(ctx)
	info.RequestHeader().Set("Authorization", "Bearer "+c.token)
	return ctx
}

func (c *connection) reopenLocked(ctx context.Context) error {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return dialAsUser(ctx, c.config.Socket, c.uid)
	}}
	defer transport.CloseIdleConnections()
	agent := nodev1connect.NewVouchServiceClient(connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "http://agent")))
	answer, err := agent.Vouch(ctx, &nodev1.VouchRequest{})
	if err != nil {
		return fmt.Errorf("get a token at %s: %w", c.config.Socket, err)
	}
	roots, err := rpc.Roots(answer.CaPem)
	if err != nil {
		return fmt.Errorf("read the CA from %s: %w", c.config.Socket, err)
	}
	c.closeLocked()
	c.token = answer.Token
	c.current = client.OpenDirect(client.Direct{
		Controllers: answer.Controllers, TLS: rpc.CheckingTLS(roots, rpc.RoleController, ""), Dial: c.config.Dial, Token: answer.Token,
	})
	return nil
}

func (c *connection) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked()
}

func (c *connection) closeLocked() {
	if c.current != nil {
		c.current.Close()
	}
}
