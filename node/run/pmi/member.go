package pmi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/muster-hpc/muster/proto/steptree"
)

// ErrEnded says that an exchange has ended; why has been said by End, if anybody needs to know.
var ErrEnded = errors.New("the exchange between the nodes has ended")

// Times are the bounds of a tree.
type Times struct {
	// Handshake bounds the beginning of a connection, dialling included.
	Handshake time.Duration
	// Retry is the first pause before a node connects again, doubled up to RetryMax.
	Retry, RetryMax time.Duration
	// Lost is how long a fence waits for a node whose connection broke, and Absent for one that never had any. A node that
	// has ended tries for Lost to say so. Absent is longer, because an agent may restart before it starts its tasks.
	Lost, Absent time.Duration
	// Refused is how long the parent's address must refuse connections until the parent counts as ended: longer than a
	// firewall change.
	Refused time.Duration
}

// DefaultTimes are the bounds in production.
var DefaultTimes = Times{
	Handshake: 10 * time.Second, Retry: 20 * time.Millisecond, RetryMax: 2 * time.Second,
	Lost: time.Minute, Absent: 5 * time.Minute, Refused: time.Second,
}

// lastWordTime replaces Times.Lost in the Close of a node that never used MPI. The parent answers only once its own tasks
// have started. It must not be long, because a failed step behind a firewall waits for it.
const lastWordTime = 10 * time.Second

// NewTree returns the tree of a step. Width 0 gives the star, which is the only shape that supervisors of 0.12.0 know.
func NewTree(nodes, width uint32) steptree.Tree {
	return steptree.Tree{Nodes: int(nodes), Width: int(cmp.Or(width, nodes))}
}

// MemberConfig is what a Member is told.
type MemberConfig struct {
	// Key is known to the step's nodes only, at least MinKey bytes.
	Key []byte
	// Tree is the same on all nodes, and Node is this node's index in it.
	Tree steptree.Tree
	Node int
	// Parent is the address (host:port) of the parent's listener. The root has none.
	Parent string
	// Listener is where the children connect; nil for a leaf. NewMember takes it over, unless it returns an error.
	Listener net.Listener
	// OnDemand delays the connection to the parent until its first use, so that a step without MPI makes no connection.
	OnDemand bool
	// Name returns the name of a node by its index, for messages.
	Name func(node int) string
	// End is called when the step cannot go on, at most once, from any goroutine. It must neither wait nor call the Member.
	End func(Failure)
	// Relayed gets what another node passed to Relay, under the same rule. If it is nil, such data is dropped.
	Relayed func(from int, data []byte)
	// Times are the bounds; DefaultTimes in production.
	Times Times
	// Log gets structured lines.
	Log *slog.Logger
}

// Member is one node of a step's tree. Its methods are safe for concurrent use.
type Member struct {
	c    MemberConfig
	wait sync.WaitGroup
	// closing is closed when Close begins, and ctx ends when Close gives up. That ends every connection.
	closing chan struct{}
	ctx     context.Context
	cancel  context.CancelFunc

	// mu guards the rest. It is never held across the network: a link queues what it is given.
	mu       sync.Mutex
	parent   parent
	children children
	fence    gathering
	alarm    alarm
	// failure is what every node must learn, encoded; nil until the step fails.
	failure       []byte
	usesMPI       bool
	hasFailedTask bool
	closed        bool
}

// NewMember makes a member, which neither connects nor accepts before Start.
func NewMember(c MemberConfig) (*Member, error) {
	if len(c.Key) < MinKey {
		return nil, fmt.Errorf("the step's key has %d bytes; it needs %d", len(c.Key), MinKey)
	}
	if c.Node < 0 || c.Node >= c.Tree.Nodes || c.Tree.Width < 1 {
		return nil, fmt.Errorf("a tree of %d nodes and width %d has no node %d", c.Tree.Nodes, c.Tree.Width, c.Node)
	}
	m := &Member{
		c: c, closing: make(chan struct{}),
		parent:   parent{node: c.Tree.Parent(c.Node), needed: make(chan struct{})},
		children: newChildren(c.Tree.Children(c.Node)),
	}
	if len(m.children.all) > 0 && c.Listener == nil {
		return nil, fmt.Errorf("node %s was not prepared to serve other nodes", c.Name(c.Node))
	}
	m.fence.contributors = []*contributor{&m.fence.own}
	for _, child := range m.children.all {
		m.fence.contributors = append(m.fence.contributors, &child.contributor)
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	if !c.OnDemand {
		m.noteUse()
	}
	return m, nil
}

func (m *Member) isRoot() bool { return m.c.Node == 0 }

// Start begins to accept the children and to connect to the parent.
func (m *Member) Start() {
	if m.c.Listener != nil {
		m.wait.Go(m.acceptChildren)
	}
	if !m.isRoot() {
		m.wait.Go(m.keepParent)
	}
}

// noteUse notes that this node's tasks use MPI. m.mu is held.
func (m *Member) noteUse() {
	m.usesMPI = true
	m.needParent()
}

// NoteFailedTask makes Close tell the parent even if this node never used MPI: the task may have died before MPI_Init.
func (m *Member) NoteFailedTask() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hasFailedTask = true
}

// Abort tells all nodes that the step ends. Those that have no connection learn it when they have one, or from the controllers.
func (m *Member) Abort(f Failure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noteUse()
	m.spreadFailure(f)
}

// fail ends the step here and everywhere, once. m.mu is held.
func (m *Member) fail(f Failure) {
	if m.failure == nil && !m.closed {
		m.spreadFailure(f)
		m.c.End(f)
	}
}

// failf is fail for a failure that no task in particular has caused. m.mu is held.
func (m *Member) failf(format string, args ...any) {
	m.fail(Failure{Rank: -1, Sentence: fmt.Sprintf(format, args...)})
}

// spreadFailure passes the first failure to all neighbours, which do the same. m.mu is held.
func (m *Member) spreadFailure(f Failure) {
	if m.failure != nil {
		return
	}
	m.failure = encodeFailure(f)
	m.needParent()
	m.parent.link.send(kindFail, m.failure)
	m.children.sendToAll(kindFail, m.failure)
}

// takeFailure takes a neighbour's kindFail. m.mu is held.
func (m *Member) takeFailure(payload []byte) error {
	f, err := decodeFailure(payload)
	if err == nil {
		m.fail(f)
	}
	return err
}

// Close returns when the parent and the children know that this node has ended, or have ended themselves. Until then broken
// connections are made again, for Times.Lost. Otherwise the parent's tasks could wait at a barrier, and a child could miss
// the last result.
func (m *Member) Close() {
	bound := time.AfterFunc(m.sayGoodbye(), m.cancel)
	defer bound.Stop()
	m.awaitChildren()
	if m.c.Listener != nil {
		_ = m.c.Listener.Close() // nobody is to come any more
	}
	m.wait.Wait()
	m.cancel()
}

// sayGoodbye tells the connected neighbours that this node has ended, and returns how long to wait for them.
func (m *Member) sayGoodbye() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.hasFailedTask {
		m.needParent()
	}
	m.closed = true
	close(m.closing)
	m.alarm.stop()
	m.parent.link.sendBye()
	for _, child := range m.children.all {
		child.link.sendBye()
	}
	if !m.usesMPI {
		return min(m.c.Times.Lost, lastWordTime)
	}
	return m.c.Times.Lost
}

// converse runs a link until it ends, and returns why. It passes each frame of at most limit bytes to take, with m.mu held.
func (m *Member) converse(l *link, limit int, take func(kind, []byte) error) error {
	defer context.AfterFunc(m.ctx, l.abandon)()
	m.wait.Go(l.sendAll)
	for {
		k, payload, err := l.receive(limit)
		if err != nil {
			return err
		}
		m.mu.Lock()
		err = take(k, payload)
		m.mu.Unlock()
		if err != nil {
			return err
		}
	}
}
