package lease

import (
	"slices"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// maxPendingSyncs bounds the send times that are remembered. A grant for an older Sync is ignored.
const maxPendingSyncs = 64

// Shared is the memory that an agent shares with its lease keeper.
type Shared interface {
	// PublishLease raises the shared end and deadline.
	PublishLease(end, deadline time.Duration)
	// SharedLease returns the latest end and deadline that any process of the node has published.
	SharedLease() (end, deadline time.Duration)
	// Inherited reports whether the leases of the processes that served the node before this one were published.
	Inherited() bool
}

// Lease is the lease of one agent process.
type Lease struct {
	now     func() time.Duration
	shared  Shared
	created time.Duration

	// sequence is that of the last Sync; sentAt has the send times of recent ones.
	sequence uint64
	sentAt   map[uint64]time.Duration

	// end and deadline are 0 until they are first set.
	end, deadline time.Duration
	lastGrant     uint64
	// renewedAt is the send time of the Sync that last extended the lease; failed are the controllers that have failed since.
	renewedAt time.Duration
	failed    []string
	// lost and extendedByPeers make each event of an outage reported once.
	lost, extendedByPeers bool
}

// New returns a lease that has not been granted yet. now is the boot-time clock.
func New(now func() time.Duration, shared Shared) *Lease {
	created := now()
	return &Lease{
		now: now, shared: shared, created: created, sentAt: map[uint64]time.Duration{},
		// An instance lasts for one boot, like the clock: the sequence continues above that of any earlier agent or keeper.
		sequence: uint64(created / time.Microsecond),
	}
}

// CoverPredecessor publishes the lease that an earlier agent may have held without publishing it. length is that of a lease.
func (l *Lease) CoverPredecessor(length time.Duration) {
	if !l.shared.Inherited() {
		l.shared.PublishLease(l.created+length, 0)
	}
}

// BeginSync returns the sequence number for a Sync. It must be called before the Sync is sent.
func (l *Lease) BeginSync() uint64 {
	l.sequence++
	l.sentAt[l.sequence] = l.now()
	delete(l.sentAt, l.sequence-maxPendingSyncs)
	return l.sequence
}

// Renewal describes the state that a grant ended.
type Renewal struct {
	// WasValid is false if work may be waiting for a lease.
	WasValid bool
	// DeadlineHadPassed means that the controllers may have restarted self-fencing work elsewhere.
	DeadlineHadPassed bool
	// Regained is set when a lease for which MarkLost returned true is valid again.
	Regained bool
	// Gap is the time since the previous renewal.
	Gap time.Duration
}

// ApplyGrant extends the lease. It returns false if the grant is nil, too old, or ends no later than the current lease.
func (l *Lease) ApplyGrant(grant *nodev1.Grant) (Renewal, bool) {
	sent, known := l.sentAt[grant.GetSequence()]
	if grant == nil || !known {
		return Renewal{}, false
	}
	l.lastGrant = max(l.lastGrant, grant.GetSequence())
	end := sent + time.Duration(grant.GetLeaseMs())*time.Millisecond
	if end <= l.end {
		return Renewal{}, false
	}
	renewal := Renewal{WasValid: l.IsValid(), DeadlineHadPassed: l.DeadlineHasPassed(), Gap: sent - l.renewedAt}
	l.end, l.renewedAt, l.failed = end, sent, nil
	l.deadline = max(l.deadline, end+time.Duration(grant.GetFenceWindowMs())*time.Millisecond)
	l.shared.PublishLease(l.end, l.deadline)
	if l.IsValid() {
		renewal.Regained = l.lost
		l.lost, l.extendedByPeers = false, false
	}
	return renewal, true
}

// Extension describes the state that a move of the deadline ended.
type Extension struct {
	// First is set for the first extension of an outage.
	First bool
}

// ExtendDeadline moves the deadline on the word of peers. It returns false if the lease is valid or the deadline is no later.
func (l *Lease) ExtendDeadline(deadline time.Duration) (Extension, bool) {
	if l.IsValid() {
		return Extension{}, false
	}
	return l.extend(deadline)
}

// ExtendByWitnesses moves the deadline on the word of the witnesses. It returns false if the deadline is no later, or if the node's
// deadline has passed: the leader relies on a node that has self-fenced staying so.
func (l *Lease) ExtendByWitnesses(deadline time.Duration) (Extension, bool) {
	if _, old := l.OfNode(); old != 0 && l.now() >= old {
		return Extension{}, false
	}
	return l.extend(deadline)
}

// OfNode returns the latest end and deadline that a process of the node is known to have had; 0 if none is.
func (l *Lease) OfNode() (end, deadline time.Duration) {
	sharedEnd, sharedDeadline := l.shared.SharedLease()
	if !l.shared.Inherited() {
		sharedEnd = 0 // only the guess of CoverPredecessor
	}
	return max(l.end, sharedEnd), max(l.deadline, sharedDeadline)
}

func (l *Lease) extend(deadline time.Duration) (Extension, bool) {
	if deadline <= l.deadline {
		return Extension{}, false
	}
	extension := Extension{First: !l.extendedByPeers}
	l.deadline, l.extendedByPeers = deadline, true
	l.shared.PublishLease(l.end, l.deadline)
	return extension, true
}

// MarkLost records that the lease has expired. It returns true once for each outage.
func (l *Lease) MarkLost() bool {
	first := !l.lost
	l.lost = true
	return first
}

// NoteFailure records a controller that did not answer a Sync.
func (l *Lease) NoteFailure(address string) {
	if !slices.Contains(l.failed, address) {
		l.failed = append(l.failed, address)
	}
}

// FailedControllers returns the controllers that have failed since the last renewal.
func (l *Lease) FailedControllers() []string { return slices.Clone(l.failed) }

// IsValid reports whether work may be started now.
func (l *Lease) IsValid() bool { return l.now() < l.end }

// WasGranted reports whether this process has ever held a lease.
func (l *Lease) WasGranted() bool { return l.end != 0 }

// Remaining is the time until this process's lease ends; 0 if it has none.
func (l *Lease) Remaining() time.Duration { return max(0, l.end-l.now()) }

// RemainingOnNode is what peers are told: the time until the latest lease of any process of the node ends. known is false while
// an earlier agent may still hold a lease that this one cannot see. length is that of a lease, 0 if unknown.
func (l *Lease) RemainingOnNode(length time.Duration) (left time.Duration, known bool) {
	justStarted := length == 0 || l.now()-l.created < length
	if justStarted && !l.WasGranted() && !l.shared.Inherited() {
		return 0, false
	}
	sharedEnd, _ := l.shared.SharedLease()
	return max(0, max(l.end, sharedEnd)-l.now()), true
}

// Deadline is when self-fencing steps are killed; 0 if there is none yet.
func (l *Lease) Deadline() time.Duration { return l.deadline }

// DeadlineHasPassed reports whether there is a deadline and it is over.
func (l *Lease) DeadlineHasPassed() bool { return l.deadline != 0 && l.now() >= l.deadline }

// LastGrant is the sequence number of the newest grant, which the next Sync echoes.
func (l *Lease) LastGrant() uint64 { return l.lastGrant }

// RenewedAt is when the Sync was sent that last extended the lease. The controllers know everything that it reported.
func (l *Lease) RenewedAt() time.Duration { return l.renewedAt }
