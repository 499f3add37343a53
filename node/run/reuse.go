package run

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// surplusLife is how long a reclaimed supervisor waits for a step while the pool has more than its size. It bridges the
	// time between two short jobs, and then gives the memory back.
	surplusLife = 2 * time.Second
	// maxSurplus bounds the memory of those supervisors, at a few MiB each.
	maxSurplus = 64
)

// OfferReuse tells the pool that this supervisor has finished its step and calls AwaitHanded next. It returns false if the agent
// does not take the supervisor back: the agent has restarted, has closed the handle, or is too old.
func OfferReuse() bool {
	return unix.Sendmsg(IdleFD, []byte{1}, nil, nil, unix.MSG_NOSIGNAL) == nil
}

// Reclaim takes the supervisor of a handle back for another step, and reports whether it did. Call it after Dismiss and before
// Close. It waits until the supervisor has offered itself or has exited, or until ctx ends.
//
// A supervisor that is not reclaimed exits after its step. That includes those of Attach and those of older releases.
func (p *Pool) Reclaim(ctx context.Context, h *Handle) bool {
	s := h.pooled.Swap(nil)
	if s == nil {
		return false
	}
	stop := context.AfterFunc(ctx, s.release)
	_, err := s.socket.Read(make([]byte, 1))
	isOffered := stop() && err == nil
	if isOffered && p.keep(s) {
		return true
	}
	s.release()
	return false
}

// keep adds a supervisor to the idle ones, unless the pool is closed or full.
func (p *Pool) keep(s *spare) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle) >= p.size+maxSurplus {
		return false
	}
	p.idle = append(p.idle, s)
	s.expiry = time.AfterFunc(surplusLife, func() { p.expire(s) })
	return true
}

// expire ends an idle supervisor if the pool has more than its size.
func (p *Pool) expire(s *spare) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.idle, s); i >= 0 && len(p.idle) > p.size {
		p.idle = slices.Delete(p.idle, i, i+1)
		s.release()
	}
}
