package core

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of calls between controllers.
const (
	// retryPause is the wait before a command is offered again while the leader has not changed.
	retryPause = 20 * time.Millisecond
	// SilenceOfLeader ends a question to the leader that shares many callers, so that it is asked again.
	SilenceOfLeader = 3 * time.Second
	// BehindWait is how long a Sync or a read at a revision waits for this controller to catch up. Followers normally apply within 10 ms.
	BehindWait = 250 * time.Millisecond
	// StatusTimeout is how long another controller may take to report for GetCluster. A dead one must not delay the status.
	StatusTimeout = 400 * time.Millisecond
	// noQuorumAfter is how long there may be no leader before the others are asked whether they are there: an election is over
	// by then. quorumCheck is how often they are asked.
	noQuorumAfter = 3 * time.Second
	quorumCheck   = 500 * time.Millisecond
)

// Replica is the part of a Raft member that reads and writes need. *replica.Replica documents the methods.
type Replica interface {
	ID() string
	Propose(context.Context, *logv1.Command) (*logv1.Result, error)
	View() *fsm.View
	Changed() <-chan struct{}
	ReadIndex(context.Context) (uint64, error)
	WaitIndex(context.Context, uint64) (*fsm.View, error)
	Leader() replica.Leader
	LeaderChanged() <-chan struct{}
	Servers() []replica.Server
	Quarantined() string
	DiskFull() bool
}

// Config describes a controller; server.Config documents the fields.
type Config struct {
	Replica       Replica
	ErrNotLeading error
	Self          *apiv1.Member
	Peers         *Peers
	Log           *slog.Logger
	// History holds submissions back until job ids may be given out; nil holds none back.
	History interface{ AwaitHistory(context.Context) error }
}

// Controller is one controller's access to the replicated state.
type Controller struct {
	Config
	// Serving ends with Drain, and Lifetime with Stop.
	Serving, Lifetime context.Context
	drain, stop       context.CancelFunc

	background backgroundTasks
	reads      *readBatcher
	caughtUp   atomic.Bool            // a read has been linearizable since the start
	blocked    atomic.Pointer[string] // see Block
	noQuorum   atomic.Pointer[string] // why there is no leader, if too few controllers are there
	progress   progress
}

// New makes a controller. It starts nothing.
func New(config Config) *Controller {
	c := &Controller{Config: config}
	c.Serving, c.drain = context.WithCancel(context.Background())
	c.Lifetime, c.stop = context.WithCancel(context.Background())
	c.reads = &readBatcher{controller: c}
	return c
}

// Drain ends Serving, and with it long polls and streams.
func (c *Controller) Drain() { c.drain() }

// Stop ends Serving and Lifetime.
func (c *Controller) Stop() {
	c.drain()
	c.stop()
}

// Go runs a task that outlives the call that starts it. The task must return when Lifetime ends.
func (c *Controller) Go(task func()) { c.background.Go(task) }

// Wait waits for the tasks of Go, after Stop.
func (c *Controller) Wait() { c.background.Wait() }

// RefuseIfQuarantined keeps a quarantined controller from answering anybody; its peers may ask how it is, and tell it.
func (c *Controller) RefuseIfQuarantined(procedure string) error {
	reason := c.Replica.Quarantined()
	if reason == "" {
		return nil
	}
	switch procedure {
	case peerv1connect.PeerServiceStatusProcedure, peerv1connect.PeerServiceDigestProcedure,
		peerv1connect.PeerServiceQuarantineProcedure, rpc.HealthCheckProcedure, rpc.HealthWatchProcedure:
		return nil
	}
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonQuarantined, "controller "+c.Self.GetName(),
		fmt.Sprintf("controller %s is not serving: %s", c.Self.GetName(), reason))
}

// RefuseIfSuperseded refuses a node or command that has seen a restore which this state has not. The caller tries other controllers.
func (c *Controller) RefuseIfSuperseded(view *fsm.View, restored uint64) error {
	if !view.Bootstrapped() || restored <= view.Incarnation() {
		return nil
	}
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonSuperseded, "controller "+c.Self.GetName(), fmt.Sprintf(
		"controller %s is in incarnation %d, and a restore has replaced it with incarnation %d", c.Self.GetName(), view.Incarnation(), restored))
}

// WithDeadline gives a call that has none the default.
func WithDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, client.DefaultTimeout)
}

// backgroundTasks are goroutines that outlive the calls that start them. Unlike a WaitGroup, it allows Go during Wait, because calls
// may still arrive while the server shuts down.
type backgroundTasks struct {
	mu      sync.Mutex
	closing bool
	group   sync.WaitGroup
}

// Go runs a task. Nobody waits for one that starts after Wait was called; it finds the server's lifetime over and returns at once.
func (b *backgroundTasks) Go(task func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing {
		go task()
		return
	}
	b.group.Go(task)
}

// Wait waits for the tasks that have been started.
func (b *backgroundTasks) Wait() {
	b.mu.Lock()
	b.closing = true
	b.mu.Unlock()
	b.group.Wait()
}
