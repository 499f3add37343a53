package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"os"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/internal/jwtform"
	"github.com/muster-hpc/muster/rpc/login"
	"github.com/muster-hpc/muster/rpc/requestid"
)

// Config says whom to ask and how long to wait. The zero value is what a command needs.
type Config struct {
	// Socket of the local agent. Empty: $MUSTER_AGENT_SOCKET, then DefaultSocket (under $MUSTER_ROOT, if that is set).
	Socket string
	// Timeout of each unary call whose context has no deadline. 0: $MUSTER_TIMEOUT (seconds or a Go duration), then
	// DefaultTimeout.
	Timeout time.Duration
	// Patient lets reads go on as long as writes do when no controller can answer now (none runs, or there is no quorum): for programs
	// that do something step by step. Without it such reads end within seconds, because somebody waits for the picture.
	Patient bool
	// ViaAgent sends everyday calls through the local agent's open connections, which spares a short-lived program the TLS handshake.
	// After the first call that the agent does not get answered, the client calls the controllers itself.
	ViaAgent bool
	// Log gets a debug line for each retry. Nil: silent.
	Log *slog.Logger
}

// Direct says how to talk to controllers without an agent: agents and controllers use it with their certificate.
type Direct struct {
	// Controllers are API addresses, the presumed leader first.
	Controllers []string
	// TLS of the connections to controllers; nil means without encryption (tests).
	TLS *tls.Config
	// NodeTLS of the connections to agents; nil means without encryption (tests).
	NodeTLS *tls.Config
	// Dial makes the connections to controllers, below TLS; nil means directly.
	Dial DialFunc
	// Token for the Authorization header of calls to controllers; empty if the certificate says it all.
	Token string
	// AgentToken is the one for calls to agents.
	AgentToken string
	// Timeout and Patient as in Config.
	Timeout time.Duration
	Patient bool
	// ClusterName and NodeName as the methods return them.
	ClusterName, NodeName string
	// Log as in Config.
	Log *slog.Logger
}

const (
	// DefaultSocket is where the agent of an installed node vouches for users.
	DefaultSocket = "/run/muster/agent.sock"
	// DefaultTimeout is how long a unary call goes on trying. Elections take seconds, and a person waits about this long.
	DefaultTimeout = agentsocket.DefaultTimeout
	// HedgeAfter is the silence after which a call also goes to another controller. It outlasts a slow commit; a paused leader never answers.
	HedgeAfter = 750 * time.Millisecond
	// SocketVariable and TimeoutVariable are the environment variables that Config falls back to.
	SocketVariable  = "MUSTER_AGENT_SOCKET"
	TimeoutVariable = agentsocket.TimeoutVariable
)

// Client talks to one cluster. It is safe for concurrent use.
type Client struct {
	balance      *balancer
	credentials  *credentials
	jobs         apiv1connect.JobServiceClient
	cluster      apiv1connect.ClusterServiceClient
	checkpoints  apiv1connect.CheckpointServiceClient
	goodput      apiv1connect.GoodputServiceClient
	accounts     apiv1connect.AccountServiceClient
	reservations apiv1connect.ReservationServiceClient
	plan         apiv1connect.PlanServiceClient
	controllers  *http.Transport
	nodes        *http.Transport
	nodeScheme   string
	clusterName  string
	nodeName     string
	line         syncLine
	// remote is nil unless a token replaces the agent.
	remote *remoteState
}

// socket is the local agent's.
func (c Config) socket() string {
	return cmp.Or(c.Socket, agentsocket.DefaultPath())
}

// Open asks the local agent for tokens and for the controllers: one round trip on a Unix socket. While the agent is being
// restarted or has not joined it goes on asking until ctx ends or, without a deadline of ctx, for config.Timeout. The error
// says what to do if there is no agent.
//
// Unless config.Socket is set, a token in the environment or from `muster login` replaces the agent: see package login and OpenRemote.
func Open(ctx context.Context, config Config) (*Client, error) {
	timeout, err := timeoutOf(config.Timeout)
	if err != nil {
		return nil, err
	}
	voucher := &voucher{socket: config.socket(), timeout: timeout}
	if config.Socket == "" && login.IsActive() {
		return openLogin(ctx, config, voucher)
	}
	answer, err := voucher.insist(ctx)
	if err != nil {
		return nil, err
	}
	roots := &agentRoots{voucher: voucher}
	roots.set(answer.CaPem)
	if !config.ViaAgent { // most clients that go through the agent never need the CAs
		if _, err := roots.pool(); err != nil {
			return nil, rpc.Refuse(connect.CodeInternal, rpc.ReasonInternal, voucher.socket, err.Error())
		}
	}
	c := build(Direct{
		Controllers: answer.Controllers,
		TLS:         roots.checkingTLS(rpc.RoleController),
		NodeTLS:     roots.checkingTLS(rpc.RoleNode),
		Timeout:     timeout,
		Patient:     config.Patient,
		ClusterName: answer.ClusterName,
		NodeName:    answer.Node,
		Log:         config.Log,
	})
	c.credentials.voucher = voucher
	c.credentials.roots = roots
	c.credentials.take(answer)
	if config.ViaAgent {
		c.balance.agent.Store(&agentsocket.Client{Path: voucher.socket})
	}
	c.balance.lineage.restored.Store(answer.RestoredIncarnation)
	return c, nil
}

// OpenDirect makes a client without an agent. It makes no round trip. A timeout that cannot be read from the
// environment counts as unset.
func OpenDirect(direct Direct) *Client {
	timeout, err := timeoutOf(direct.Timeout)
	if err != nil {
		timeout = DefaultTimeout
	}
	direct.Timeout = timeout
	c := build(direct)
	c.credentials.tokens = tokens{jwtform.Unwrap(direct.Token), direct.AgentToken}
	return c
}

func build(direct Direct) *Client {
	log := cmp.Or(direct.Log, slog.New(slog.DiscardHandler))
	scheme, controllers := newTransport(direct.TLS, direct.Dial)
	nodeScheme, nodes := newTransport(direct.NodeTLS, nil)
	c := &Client{
		credentials: &credentials{now: clustertime.Now},
		controllers: controllers,
		nodes:       nodes,
		nodeScheme:  nodeScheme,
		clusterName: direct.ClusterName,
		nodeName:    direct.NodeName,
		line:        syncLine{wakeups: wake.NewSignal()},
	}
	c.balance = newBalancer(direct.Controllers, scheme, controllers, c.credentials, direct.Timeout, log)
	c.balance.cluster, c.balance.patient = direct.ClusterName, direct.Patient
	balanced := connect.NewClient(c.balance)
	c.jobs = apiv1connect.NewJobServiceClient(balanced)
	c.cluster = apiv1connect.NewClusterServiceClient(balanced)
	c.checkpoints = apiv1connect.NewCheckpointServiceClient(balanced)
	c.goodput = apiv1connect.NewGoodputServiceClient(balanced)
	c.accounts = apiv1connect.NewAccountServiceClient(balanced)
	c.reservations = apiv1connect.NewReservationServiceClient(balanced)
	c.plan = apiv1connect.NewPlanServiceClient(balanced)
	return c
}

// Agents returns the service for agents at one controller (host:port). Its calls are neither retried nor hedged, because
// Syncs are numbered: the agent decides itself when it turns to another controller.
func (c *Client) Agents(address string) nodev1connect.AgentServiceClient {
	return nodev1connect.NewAgentServiceClient(c.Peer(address))
}

// Peer returns a plain connection to one controller (host:port), without retries: controllers use it among themselves.
func (c *Client) Peer(address string) *connect.Client {
	return connect.NewClient(c.balance.direct(address))
}

// Node returns the service of the agent at address (host:port), with the token for agents. Its calls are neither retried nor
// hedged.
func (c *Client) Node(address string) nodev1connect.NodeServiceClient {
	if c.IsRemote() {
		return nodev1connect.NewNodeServiceClient(connect.NewClient(noNodes{}))
	}
	return nodev1connect.NewNodeServiceClient(connect.NewClient(
		newWire(c.nodes, c.nodeScheme+"://"+address), c.credentials.interceptor()))
}

// ClusterName returns the cluster's name as the agent gave it. A remote client asks the cluster, once.
func (c *Client) ClusterName() string {
	if c.IsRemote() {
		return c.remote.clusterName()
	}
	return c.clusterName
}

// NodeName returns the name of the node whose agent vouched.
func (c *Client) NodeName() string { return c.nodeName }

// Controllers returns the API addresses that are known, the presumed leader first.
func (c *Client) Controllers() []string { return c.balance.addresses() }

// Close closes idle connections. Calls in flight go on.
func (c *Client) Close() {
	if c.line.mu.TryLock() {
		c.line.close()
		c.line.mu.Unlock()
	}
	for _, t := range c.balance.order() {
		t.submissions.Close()
	}
	c.controllers.CloseIdleConnections()
	c.nodes.CloseIdleConnections()
	if agent := c.balance.agent.Load(); agent != nil {
		agent.CloseIdle()
	}
}

func timeoutOf(given time.Duration) (time.Duration, error) {
	if given > 0 {
		return given, nil
	}
	d, isValid := agentsocket.TimeoutFromEnvironment()
	if !isValid {
		return 0, rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonMalformed, TimeoutVariable,
			TimeoutVariable+" is “"+os.Getenv(TimeoutVariable)+"”; it should be a number of seconds or a duration such as 90s or 2m")
	}
	return d, nil
}

// NewRequestID returns a fresh idempotency key: a UUID of version 7, whose first 48 bits are the milliseconds since
// 1970 and whose other bits are random. Mint it once for each thing a user asks for, and keep it over retries.
func NewRequestID() string { return requestid.New() }
