package lease

import (
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// machine is a clock and the memory that the processes of a node share.
type machine struct {
	now, end, deadline time.Duration
	inherited          bool
}

func (m *machine) PublishLease(end, deadline time.Duration) {
	m.end, m.deadline = max(m.end, end), max(m.deadline, deadline)
}
func (m *machine) SharedLease() (end, deadline time.Duration) { return m.end, m.deadline }
func (m *machine) Inherited() bool                            { return m.inherited }
func (m *machine) newLease() *Lease                           { return New(func() time.Duration { return m.now }, m) }

// grant is for 10 s, with a fence window of 5 s.
func grant(sequence uint64) *nodev1.Grant {
	return &nodev1.Grant{Sequence: sequence, LeaseMs: 10_000, FenceWindowMs: 5_000}
}

func TestALeaseRunsFromTheSendingOfItsSync(t *testing.T) {
	m := &machine{now: time.Hour}
	l := m.newLease()
	sequence := l.BeginSync()
	m.now += 4 * time.Second
	l.ApplyGrant(grant(sequence))
	if l.Remaining() != 6*time.Second || l.Deadline() != time.Hour+15*time.Second {
		t.Errorf("%v remain, the deadline is %v", l.Remaining(), l.Deadline())
	}
	if m.end != time.Hour+10*time.Second || m.deadline != l.Deadline() {
		t.Errorf("the keeper sees %+v", m)
	}
	m.now += 6 * time.Second
	if l.IsValid() {
		t.Error("the lease is valid at its end")
	}
	if next := m.newLease().BeginSync(); next <= sequence {
		t.Errorf("the next agent continues with sequence %d after %d", next, sequence)
	}
}

func TestOldAndUnknownGrantsChangeNothing(t *testing.T) {
	m := &machine{now: time.Hour}
	l := m.newLease()
	forgotten := l.BeginSync()
	for range maxPendingSyncs {
		l.BeginSync()
	}
	if len(l.sentAt) > maxPendingSyncs {
		t.Errorf("%d send times are remembered", len(l.sentAt))
	}
	if _, ok := l.ApplyGrant(grant(forgotten)); ok {
		t.Error("a grant for a forgotten Sync was applied")
	}
	older := l.BeginSync()
	m.now += time.Second
	newer := l.BeginSync()
	l.ApplyGrant(grant(newer))
	for _, g := range []*nodev1.Grant{nil, grant(older), grant(newer + 1)} {
		if _, ok := l.ApplyGrant(g); ok || l.Remaining() != 10*time.Second || l.LastGrant() != newer {
			t.Errorf("after %v: applied %t, %v remain, last grant %d", g, ok, l.Remaining(), l.LastGrant())
		}
	}
}

func TestPeersMoveOnlyTheDeadlineAndOnlyWithoutALease(t *testing.T) {
	m := &machine{now: time.Hour}
	l := m.newLease()
	l.ApplyGrant(grant(l.BeginSync()))
	if _, ok := l.ExtendDeadline(2 * time.Hour); ok {
		t.Error("peers moved the deadline of a valid lease")
	}
	m.now += 20 * time.Second
	if !l.MarkLost() || l.MarkLost() {
		t.Error("the loss is not reported exactly once")
	}
	extension, ok := l.ExtendDeadline(2 * time.Hour)
	if !ok || !extension.First || l.IsValid() || m.deadline != 2*time.Hour {
		t.Errorf("%+v, %t; valid %t, shared %+v", extension, ok, l.IsValid(), m)
	}
	renewal, _ := l.ApplyGrant(grant(l.BeginSync()))
	if want := (Renewal{Regained: true, Gap: 20 * time.Second}); renewal != want || l.Deadline() != 2*time.Hour {
		t.Errorf("%+v, deadline %v", renewal, l.Deadline())
	}
}

func TestANewAgentDoesNotTellPeersThatTheNodeHasNoLease(t *testing.T) {
	const length = 10 * time.Second
	m := &machine{now: time.Hour}
	l := m.newLease()
	if _, known := l.RemainingOnNode(length); known {
		t.Error("it answers while its predecessor may hold a lease")
	}
	l.CoverPredecessor(length)
	m.now += time.Second
	m.inherited = true // as for a keeper that takes over now
	if left, known := m.newLease().RemainingOnNode(length); !known || left != length-time.Second {
		t.Errorf("its keeper answers %v, %t", left, known)
	}
	m.now, m.inherited = m.now+length, false
	if left, known := l.RemainingOnNode(length); !known || left != 0 {
		t.Errorf("a lease later it answers %v, %t", left, known)
	}
}
