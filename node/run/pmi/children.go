package pmi

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sort"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/steptree"
)

// maxStrangers bounds the unauthenticated connections beside one of each child. Anyone can connect to the port.
const maxStrangers = 16

// child is a node below a member. It speaks for its whole subtree.
type child struct {
	neighbour
	contributor
	subtree steptree.Run
	// hasParted: it has said goodbye, or has heard this node's.
	hasParted bool
}

// children are the nodes below a member.
type children struct {
	// all is in the order of nodes, and never changes.
	all []*child
	// attached counts those that were connected and have not parted. parted gets a value when that number falls.
	attached int
	parted   chan struct{}
	// greeting are the connections that have not proved anything, oldest first; refused counts those that failed to.
	greeting []net.Conn
	refused  int
}

func newChildren(subtrees []steptree.Run) children {
	cs := children{parted: make(chan struct{}, 1)}
	for _, subtree := range subtrees {
		cs.all = append(cs.all, &child{subtree: subtree})
	}
	return cs
}

// towards returns the child whose subtree has the node; nil if none has.
func (cs *children) towards(node int) *child {
	i := sort.Search(len(cs.all), func(i int) bool { return node < cs.all[i].subtree.End })
	if i == len(cs.all) || node < cs.all[i].subtree.First {
		return nil
	}
	return cs.all[i]
}

func (cs *children) has(node int) bool {
	c := cs.towards(node)
	return c != nil && c.subtree.First == node
}

func (cs *children) sendToAll(k kind, payload []byte) {
	for _, c := range cs.all {
		c.link.send(k, payload)
	}
}

func (cs *children) notePartingOf(c *child) {
	if c.hasParted {
		return
	}
	c.hasParted = true
	cs.attached--
	select {
	case cs.parted <- struct{}{}:
	default:
	}
}

// awaitChildren returns when every child that was connected has parted, or Close gives up.
func (m *Member) awaitChildren() {
	for m.ctx.Err() == nil {
		m.mu.Lock()
		attached := m.children.attached
		m.mu.Unlock()
		if attached == 0 {
			return
		}
		select {
		case <-m.children.parted:
		case <-m.ctx.Done():
		}
	}
}

// acceptChildren takes connections until the listener is closed.
func (m *Member) acceptChildren() {
	for {
		conn, err := m.c.Listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			m.limitGreetings(0)
			return
		case err != nil: // out of descriptors, for example
			m.c.Log.Warn("accepting a node's connection", "error", err)
			wake.Sleep(m.ctx, m.c.Times.Retry)
		default:
			m.mu.Lock()
			m.children.greeting = append(m.children.greeting, conn)
			m.mu.Unlock()
			m.limitGreetings(len(m.children.all) + maxStrangers)
			m.wait.Go(func() { m.serveChild(conn) })
		}
	}
}

// limitGreetings closes the oldest unauthenticated connections. A node proves itself at once, so they are strangers.
func (m *Member) limitGreetings(limit int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.children.greeting) > limit {
		_ = m.children.greeting[0].Close() // wakes its goroutine
		m.children.greeting = m.children.greeting[1:]
	}
}

// serveChild speaks with one connection until it ends.
func (m *Member) serveChild(conn net.Conn) {
	c, l := m.authenticateChild(conn)
	if c == nil {
		_ = conn.Close() // nothing was told to it
		return
	}
	m.joinChild(c, l)
	limit := fenceNumberSize + min(c.subtree.End-c.subtree.First, maxStore/maxPart)*maxPart
	err := m.converse(l, limit, func(k kind, payload []byte) error { return m.takeFromChild(c, k, payload) })
	l.finish()
	m.loseChild(c, l, err)
}

// authenticateChild runs the handshake. It returns nil for a stranger.
func (m *Member) authenticateChild(conn net.Conn) (*child, *link) {
	_ = conn.SetDeadline(time.Now().Add(m.c.Times.Handshake)) // one that has ended says so when it is read
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(keepAlive) // without it, a dead machine is noticed later
	}
	node, l, err := welcome(conn, m.c.Key, m.children.has)
	_ = conn.SetDeadline(time.Time{})
	m.mu.Lock()
	defer m.mu.Unlock()
	m.children.greeting = slices.DeleteFunc(m.children.greeting, func(c net.Conn) bool { return c == conn })
	if err == nil {
		return m.children.towards(node), l
	}
	if m.children.refused++; m.children.refused <= maxStrangers { // strangers must not fill the log
		m.c.Log.Warn("a connection was refused", "from", conn.RemoteAddr().String(), "error", err)
	}
	return nil, nil
}

// joinChild makes a link the child's, in place of an earlier one, and sends what the child may not know.
func (m *Member) joinChild(c *child, l *link) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c.link != nil {
		c.link.abandon()
	}
	if !c.wasConnected {
		m.children.attached++
	}
	c.link, c.wasConnected = l, true
	if m.failure != nil {
		l.send(kindFail, m.failure)
	}
	if !m.closed {
		return
	}
	if m.fence.result != nil { // after the goodbye it could not ask for it
		l.send(kindResult, m.fence.result)
	}
	l.sendBye()
}

// takeFromChild takes one frame. m.mu is held.
func (m *Member) takeFromChild(c *child, k kind, payload []byte) error {
	switch k {
	case kindPart:
		return m.takePart(c, payload)
	case kindLeft:
		return m.takeDeparture(c, c.subtree.First, payload)
	case kindLeftBelow:
		node, rank, err := cutNodeIndex(payload, m.c.Tree.Nodes)
		if err != nil {
			return err
		}
		return m.takeDeparture(c, node, rank)
	case kindFail:
		return m.takeFailure(payload)
	case kindBye:
		m.children.notePartingOf(c)
		m.noteDeparture(&c.contributor, departed{c.subtree.First, allTasks})
		return nil
	case kindRelay:
		to, data, err := cutNodeIndex(payload, m.c.Tree.Nodes)
		if err == nil {
			m.route(c.subtree.First, to, data)
		}
		return err
	case kindRouted:
		return m.takeRouted(payload)
	default:
		return fmt.Errorf("a child sends a frame of kind %d", k)
	}
}

func (m *Member) takePart(c *child, payload []byte) error {
	fence, data, err := unnumbered(payload)
	if err != nil {
		return err
	}
	if hasMissedResult := fence == m.fence.done && fence > 0; hasMissedResult {
		c.link.send(kindResult, m.fence.result)
		return nil
	}
	return m.contribute(&c.contributor, fence, data)
}

func (m *Member) takeDeparture(c *child, node int, rank []byte) error {
	d, err := parseDeparted(node, rank)
	if err == nil {
		m.noteDeparture(&c.contributor, d)
	}
	return err
}

// loseChild notes that a link has ended, and why.
func (m *Member) loseChild(c *child, l *link, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c.link != l {
		return
	}
	c.link, c.since = nil, time.Now()
	if l.wasByeHeard(err) {
		m.children.notePartingOf(c)
	}
	if !c.hasParted {
		m.c.Log.Warn("the connection of a child in the step's tree ended", "index", c.subtree.First, "error", err)
	}
	m.checkChildsDeadline(c)
}
