package pmi

import (
	"fmt"
	"strconv"
	"time"
)

// This file finds the fences that cannot complete. A member judges only the connections of its own neighbours, so the nodes
// behind a dead one are never blamed.

// allTasks is the rank in the departure of a whole node.
const allTasks = -1

// departed is a task, or a whole node, that will enter no further fence.
type departed struct{ node, rank int }

// parseDeparted reads the rank that a frame has as text.
func parseDeparted(node int, text []byte) (departed, error) {
	rank, err := strconv.Atoi(string(text))
	if err != nil {
		return departed{}, fmt.Errorf("a frame has the rank %.20q", text)
	}
	return departed{node, rank}, nil
}

// Left says that a task of this node has left. It does not count as a use of MPI.
func (m *Member) Left(rank int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noteDeparture(&m.fence.own, departed{m.c.Node, rank})
}

// noteDeparture keeps a contributor's first departure. m.mu is held.
func (m *Member) noteDeparture(from *contributor, d departed) {
	if from.gone == nil {
		from.gone = &d
		m.checkDeparture(from)
	}
}

// checkDepartures checks all contributors and the parent. m.mu is held.
func (m *Member) checkDepartures() {
	for _, c := range m.fence.contributors {
		m.checkDeparture(c)
	}
	m.checkParentsEnd()
}

// checkDeparture ends the step if a fence waits here for a contributor that is gone. If no fence is open, one may wait further
// up, so the parent is told. A contributor to the open fence is missed only at the next. m.mu is held.
func (m *Member) checkDeparture(c *contributor) {
	switch {
	case c.gone == nil || c.hasContributed || m.failure != nil:
	case !m.fence.isOpen():
		m.reportDeparture(c.gone)
	case c.gone.rank == allTasks:
		m.failf("the tasks on node %s have ended while tasks on other nodes wait for them at a barrier", m.c.Name(c.gone.node))
	default:
		m.failf("task %d on node %s has left while tasks on other nodes wait for it at a barrier", c.gone.rank, m.c.Name(c.gone.node))
	}
}

// checkParentsEnd ends the step if a fence waits for a parent that has ended. m.mu is held.
func (m *Member) checkParentsEnd() {
	if !m.parent.hasEnded || !m.fence.isOpen() {
		return
	}
	doubt := ""
	if !m.parent.refusedSince.IsZero() {
		doubt = ", or a firewall is between the nodes (" + m.c.Parent + " refuses connections),"
	}
	m.failf("the tasks on node %s have ended%s while tasks on other nodes wait for them at a barrier", m.c.Name(m.parent.node), doubt)
}

// neighbour is the connection to the parent or to a child.
type neighbour struct {
	// link is nil while there is no connection.
	link         *link
	wasConnected bool
	// since is when the connection ended, or was first needed.
	since time.Time
}

// checkDeadlines checks every neighbour for which the open fence waits. m.mu is held.
func (m *Member) checkDeadlines() {
	for _, c := range m.children.all {
		m.checkChildsDeadline(c)
	}
	m.checkParentsDeadline()
}

func (m *Member) checkChildsDeadline(c *child) {
	if c.hasContributed || !m.isOverdue(&c.neighbour) {
		return
	}
	how := "did not join the exchange of MPI addresses"
	if c.wasConnected {
		how = "is lost: its connection to the exchange of MPI addresses ended"
	}
	m.failf("node %s %s, and did not reconnect within %s", m.c.Name(c.subtree.First), how, m.patience(&c.neighbour))
}

func (m *Member) checkParentsDeadline() {
	p := &m.parent
	if p.isNeeded && m.isOverdue(&p.neighbour) {
		m.failf("node %s cannot reach node %s at %s to exchange MPI addresses, for %s now (%v): "+
			"is a firewall between them, or has that node failed?",
			m.c.Name(m.c.Node), m.c.Name(p.node), m.c.Parent, m.patience(&p.neighbour), p.lastError)
	}
}

func (m *Member) patience(n *neighbour) time.Duration {
	if n.wasConnected {
		return m.c.Times.Lost
	}
	return m.c.Times.Absent
}

// isOverdue reports whether the open fence has waited too long for a connection. If it still waits, the alarm is set.
func (m *Member) isOverdue(n *neighbour) bool {
	if n.link != nil || !m.fence.isOpen() || m.failure != nil || m.closed {
		return false
	}
	since := m.fence.opened
	if n.since.After(since) {
		since = n.since
	}
	deadline := since.Add(m.patience(n))
	if time.Now().Before(deadline) {
		m.alarm.ringBy(deadline, m.ring)
		return false
	}
	return true
}

func (m *Member) ring() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.alarm.stop()
	m.checkDeadlines()
}

// alarm is one timer for the earliest deadline of all neighbours.
type alarm struct {
	// timer is nil unless the alarm is set.
	timer *time.Timer
	at    time.Time
}

func (a *alarm) ringBy(deadline time.Time, ring func()) {
	if a.timer == nil || deadline.Before(a.at) {
		a.stop()
		a.timer, a.at = time.AfterFunc(time.Until(deadline), ring), deadline
	}
}

func (a *alarm) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}
