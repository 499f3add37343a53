package pmi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// errParentEnded is why a link ends on which the parent has said goodbye.
var errParentEnded = errors.New("the parent has ended")

// parent is what a member knows of the node above it. The root never needs one.
type parent struct {
	neighbour
	node int
	// needed is closed when isNeeded is set. From then on the member keeps a connection.
	needed   chan struct{}
	isNeeded bool
	// departure is the first in this subtree that the parent must learn; one is enough.
	departure *departed
	// lastError is why there is no connection.
	lastError error
	// refusedSince is zero unless the parent's address refuses connections.
	refusedSince time.Time
	hasEnded     bool
}

// needParent has the member connect, if it has not yet. m.mu is held.
func (m *Member) needParent() {
	if m.isRoot() || m.parent.isNeeded || m.closed {
		return
	}
	m.parent.isNeeded, m.parent.since = true, time.Now()
	close(m.parent.needed)
	m.checkParentsDeadline()
}

// reportDeparture tells the parent that this subtree will complete no further fence. The node's own tasks leave in every
// step, also in one without MPI, so they are no reason to connect. m.mu is held.
func (m *Member) reportDeparture(d *departed) {
	if d.node != m.c.Node {
		m.needParent()
	}
	if m.parent.departure == nil {
		m.parent.departure = d
		m.sendDeparture()
	}
}

func (m *Member) sendDeparture() {
	d := m.parent.departure
	rank := []byte(strconv.Itoa(d.rank))
	if d.node == m.c.Node {
		m.parent.link.send(kindLeft, rank)
	} else {
		m.parent.link.send(kindLeftBelow, addNodeIndex(d.node, rank))
	}
}

// keepParent keeps a connection, once one is needed, until the parent has ended or knows that this node has.
func (m *Member) keepParent() {
	if !m.awaitNeed() {
		return
	}
	retry := wake.NewBackoff(m.c.Times.Retry, m.c.Times.RetryMax)
	for {
		l, err := m.dialParent()
		if err == nil {
			retry.Reset()
			m.joinParent(l)
			err = m.converse(l, fenceNumberSize+maxStore, m.takeFromParent)
			l.finish()
		}
		if isOver := m.loseParent(err); isOver || m.ctx.Err() != nil {
			return
		}
		m.c.Log.Warn("no connection to the parent in the step's tree", "address", m.c.Parent, "error", err)
		if !wake.Sleep(m.ctx, retry.NextBackOff()) {
			return
		}
	}
}

// awaitNeed reports whether the member is to connect.
func (m *Member) awaitNeed() bool {
	select {
	case <-m.parent.needed:
	case <-m.closing:
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.parent.isNeeded && m.c.Parent == "" {
		m.failf("the MPI processes cannot exchange their addresses: the address of node %s is unknown "+
			"(is its agent, or a controller, older than this agent?)", m.c.Name(m.parent.node))
		return false
	}
	return m.parent.isNeeded
}

// dialParent connects, and proves who this is.
func (m *Member) dialParent() (*link, error) {
	ctx, cancel := context.WithTimeout(m.ctx, m.c.Times.Handshake)
	defer cancel()
	conn, err := (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext(ctx, "tcp", m.c.Parent)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // wakes the handshake
	defer stop()
	l, err := greet(conn, m.c.Key, m.c.Node)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	if !stop() {
		return nil, errors.Join(ctx.Err(), conn.Close())
	}
	return l, nil
}

// joinParent sends through a new link what the parent may not know. The parent ignores what comes twice.
func (m *Member) joinParent(l *link) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.parent.link, m.parent.wasConnected, m.parent.refusedSince = l, true, time.Time{}
	if m.failure != nil {
		l.send(kindFail, m.failure)
	}
	if m.fence.joined != nil {
		l.send(kindPart, m.fence.joined)
	}
	if m.parent.departure != nil {
		m.sendDeparture()
	}
	if m.closed {
		l.sendBye()
	}
}

// takeFromParent takes one frame. m.mu is held.
func (m *Member) takeFromParent(k kind, payload []byte) error {
	switch k {
	case kindResult:
		fence, _, err := unnumbered(payload)
		if isAwaited := m.fence.joined != nil && fence == m.fence.done+1; err == nil && isAwaited {
			m.complete(payload)
		}
		return err
	case kindFail:
		return m.takeFailure(payload)
	case kindBye:
		return errParentEnded
	case kindRelay:
		from, data, err := cutNodeIndex(payload, m.c.Tree.Nodes)
		if err == nil {
			m.route(from, m.c.Node, data)
		}
		return err
	case kindRouted:
		return m.takeRouted(payload)
	default:
		return fmt.Errorf("the parent sends a frame of kind %d", k)
	}
}

// loseParent notes why a link has ended or could not be made, and reports whether no further one is needed.
func (m *Member) loseParent(err error) (isOver bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.parent
	if p.link != nil {
		isOver = p.link.wasByeHeard(err)
		p.link, p.since = nil, time.Now()
	}
	p.lastError = err
	p.hasEnded = errors.Is(err, errParentEnded) || m.noteRefusal(err)
	m.checkParentsEnd()
	m.checkParentsDeadline()
	return isOver || p.hasEnded
}

// noteRefusal reports whether the parent has ended without a word. It listens before any task is started, and nobody else
// gets its port until it has ended; what refuses connections for a moment is a firewall that is being changed.
func (m *Member) noteRefusal(err error) bool {
	p := &m.parent
	if !errors.Is(err, syscall.ECONNREFUSED) {
		p.refusedSince = time.Time{}
		return false
	}
	if p.refusedSince.IsZero() {
		p.refusedSince = time.Now()
	}
	isLastWord := m.closed && !m.usesMPI
	return isLastWord || time.Since(p.refusedSince) >= m.c.Times.Refused
}
