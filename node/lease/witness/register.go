package witness

import (
	"fmt"
	"sync"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Memory carries the end of a witness's last extension from one process of the node to the next, for as long as the node's instance
// lasts. It does not say whose extension that was.
type Memory interface {
	// Raise stores the end of an extension, unless a later one is stored.
	Raise(end time.Duration) error
	// OfOthers returns the latest end that another process has stored; 0 if none has.
	OfOthers() (time.Duration, error)
}

// Register is a witness's record of the extensions to which it has agreed. It is safe for concurrent use.
//
// Invariant: an extension is in the Memory before the witness agrees to it, so Inspect never reports too early an end.
type Register struct {
	now    func() time.Duration
	memory Memory

	mu sync.Mutex
	// nodes has an entry for each node that has asked or was revoked. Only names with a certificate get here.
	nodes map[string]extensions
}

type extensions struct {
	end time.Duration
	// revokedAt is 0 unless the leader has revoked them. Losing it with the process only delays a restart.
	revokedAt time.Duration
}

// NewRegister returns an empty register. now is the boot-time clock.
func NewRegister(now func() time.Duration, memory Memory) *Register {
	return &Register{now: now, memory: memory, nodes: map[string]extensions{}}
}

// Extend agrees to an extension of a node, unless the leader has revoked its extensions since its last lease ended.
func (r *Register) Extend(node string, request *nodev1.ExtendRequest) (agreed bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, entry := r.now(), r.nodes[node]
	isRevoked := entry.revokedAt != 0 && request.GetExpiredMs() > uint64((now-entry.revokedAt).Milliseconds())
	if isRevoked {
		return false, nil
	}
	entry.revokedAt = 0
	if duration := time.Duration(request.GetDurationMs()) * time.Millisecond; duration > 0 {
		entry.end = max(entry.end, now+duration)
		if err := r.memory.Raise(entry.end); err != nil {
			return false, fmt.Errorf("record an extension of node %s: %w", node, err)
		}
	}
	r.nodes[node] = entry
	return true, nil
}

// Inspect returns InspectResponse.left_ms for a node, and revokes its extensions if that is requested.
func (r *Register) Inspect(request *nodev1.InspectRequest) (leftMS int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	entry := r.nodes[request.GetNode()]
	if request.GetRevoke() {
		entry.revokedAt = r.now()
		r.nodes[request.GetNode()] = entry
	}
	ofOthers, err := r.memory.OfOthers()
	if err != nil {
		return 0, fmt.Errorf("read the extensions of node %s: %w", request.GetNode(), err)
	}
	return (max(entry.end, ofOthers) - r.now()).Milliseconds() + 1, nil // rounded up
}
