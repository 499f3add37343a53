package agents

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// sessions remembers, for each node, the life of its agent that syncs here. It is lost with the process, and nothing
// depends on it but promptness.
type sessions struct {
	mu   sync.Mutex
	byNo map[uint32]*session
}

// session is one life of one agent at this controller.
type session struct {
	bootID, nonce string
	epoch         uint32
	// hurried: its last Sync was answered because it waited for a grant.
	hurried atomic.Bool

	mu         sync.Mutex
	sequence   uint64        // highest Sync that began
	superseded chan struct{} // closed when a newer Sync begins
	granted    grantedSync   // newest Sync whose beat the leader has acknowledged, with the entry applied here
	delivered  grantedSync   // newest Sync whose grant was answered
	members    string        // controllers as they were told last
	asked      string        // nodes that it was asked about last
	refused    string        // what checks found, as it was refused last
	wake       wake.Signal
	// bookAt is when the next peer book is due, and bookNodes the cluster's size at the last.
	bookAt    time.Time
	bookNodes int
}

// grantedSync is the Sync from which a lease counts. Its time decides only when a grant is answered, never how long a lease lasts.
type grantedSync struct {
	sequence uint64
	received time.Time
}

func newSessions() *sessions { return &sessions{byNo: map[uint32]*session{}} }

// of returns the session of a Sync; another instance or epoch begins a new one.
func (t *sessions) of(request *nodev1.SyncRequest) *session {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byNo[request.Node]
	if s == nil || s.bootID != request.Instance.GetBootId() || s.nonce != request.Instance.GetNonce() || s.epoch != request.Epoch {
		s = &session{bootID: request.Instance.GetBootId(), nonce: request.Instance.GetNonce(), epoch: request.Epoch,
			wake: wake.NewSignal()}
		t.byNo[request.Node] = s
	}
	return s
}

// count is how many agents have synced here.
func (t *sessions) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byNo)
}

// begin starts a Sync and ends the hold of the one before. It returns false for one that is not newer.
func (s *session) begin(sequence uint64) (superseded <-chan struct{}, newer bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sequence <= s.sequence {
		return nil, false
	}
	s.sequence = sequence
	if s.superseded != nil {
		close(s.superseded)
	}
	s.superseded = make(chan struct{})
	return s.superseded, true
}

// grant notes that the beat of a Sync counts.
func (s *session) grant(granted grantedSync) {
	s.mu.Lock()
	if granted.sequence > s.granted.sequence {
		s.granted = granted
	}
	s.mu.Unlock()
	s.wake.Notify()
}

// dropGrantBefore discards an undelivered grant for a Sync that was received before a time.
func (s *session) dropGrantBefore(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.granted.received.Before(t) {
		s.granted = s.delivered
	}
}

// isGranted reports whether the beat of a Sync counts.
func (s *session) isGranted(sequence uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.granted.sequence >= sequence
}

// hasGrantAfter reports whether a grant waits that would extend the lease of an agent with lastGrant. The grant for a probe of a
// standby controller usually would not. s.mu is held.
func (s *session) hasGrantAfter(lastGrant uint64) bool {
	return s.granted.sequence > max(s.delivered.sequence, lastGrant)
}

// grantDue returns when a waiting grant must be answered: when a third of the agent's lease is left. It is due at once if the age
// of that lease is unknown, because the agent has none, comes from another controller, or has missed an answer.
func (s *session) grantDue(lastGrant uint64, lease time.Duration) (due time.Time, waiting bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lastGrant != 0 && lastGrant == s.delivered.sequence {
		due = s.delivered.received.Add(lease - lease/3)
	}
	return due, s.hasGrantAfter(lastGrant)
}

// deliver takes the waiting grant for an answer; 0 if there is none.
func (s *session) deliver(lastGrant uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.hasGrantAfter(lastGrant) {
		return 0
	}
	s.delivered = s.granted
	return s.granted.sequence
}

// relayBookInterval is how often a node of a large cluster gets a new sample of relays, at 10 KB each.
const relayBookInterval = 10 * time.Minute

// isBookDue reports whether an agent's peer book may be that old, or is of a cluster of half the size. It counts as new at first.
func (s *session) isBookDue(nodes int, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isDue := !s.bookAt.IsZero() && (now.After(s.bookAt) || nodes >= 2*s.bookNodes)
	if isDue || s.bookAt.IsZero() {
		s.bookAt, s.bookNodes = now.Add(wake.Jitter(relayBookInterval)), nodes
	}
	return isDue
}

// tell reports whether the controllers are to be told: they are not what they were when they were told last.
func (s *session) tell(members string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := s.members != members
	s.members = members
	return changed
}

// unasked reports whether an agent has not been asked yet about these nodes; told notes that it is now.
func (s *session) unasked(questions string, told bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := s.asked != questions
	if told {
		s.asked = questions
	}
	return changed
}

// mayReport reports whether what checks found is not what was refused last.
func (s *session) mayReport(findings string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return findings != s.refused
}

// refusedReport notes that what checks found was refused.
func (s *session) refusedReport(findings string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused = findings
}
