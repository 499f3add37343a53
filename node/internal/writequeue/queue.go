package writequeue

import (
	"sync"
	"time"
)

const (
	// patience is how long a caller waits for its write: a small part of a lease.
	patience = time.Second
	// maxLate bounds the writes that wait. It allows four each for a thousand attempts; further callers block.
	maxLate = 4096
)

// Queue orders writes. The zero value is ready, and safe for concurrent use.
type Queue struct {
	mu sync.Mutex
	// last is closed when the newest write has ended. late counts the writes since the queue was last empty.
	last chan struct{}
	late int
}

// Do runs write and waits for it, unless it takes too long or an earlier write still hangs.
func (q *Queue) Do(write func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	previous, done := q.last, make(chan struct{})
	if q.late >= maxLate {
		<-previous
	}
	select {
	case <-previous:
		q.late = 0
	default:
	}
	q.last = done
	go func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		write()
	}()
	if q.late++; q.late > 1 {
		return
	}
	select {
	case <-done:
	case <-time.After(patience):
	}
}

// Wait returns when all writes have ended.
func (q *Queue) Wait() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last != nil {
		<-q.last
	}
}
