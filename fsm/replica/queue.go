package replica

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

type outcome struct {
	result *logv1.Result
	err    error
}

type proposal struct {
	data      []byte
	launches  bool
	canWait   bool
	isFirst   bool
	gathering gathering
	queuedAt  time.Time
	done      chan outcome // capacity 1; written once
	state     atomic.Int32
}

// queue holds the commands that wait to be written.
type queue struct {
	maxCommands, maxBytes int
	wake                  chan struct{} // capacity 1: there may be something

	// gathered signals wake when reports have waited long enough.
	gathered *time.Timer
	// outstanding counts the reports that a gathering lacks; with nil none waits.
	outstanding func(gathering) int

	mu    sync.Mutex
	items []*proposal
	bytes int
	// inFlight counts the entries between beginEntry and endEntry.
	inFlight int
}

func newQueue(commands, bytes int) *queue {
	q := &queue{maxCommands: commands, maxBytes: bytes, wake: make(chan struct{}, 1)}
	q.gathered = time.AfterFunc(0, q.signal)
	return q
}

func (q *queue) put(p *proposal) error {
	q.mu.Lock()
	if isFull := len(q.items) >= q.maxCommands || q.bytes+len(p.data) > q.maxBytes; isFull && !p.isFirst {
		n, b := len(q.items), q.bytes
		q.mu.Unlock()
		return fmt.Errorf("%w: %d with %d bytes; try again later", ErrBusy, n, b)
	}
	p.queuedAt = time.Now()
	if p.isFirst {
		q.items = slices.Insert(q.items, 0, p)
	} else {
		q.items = append(q.items, p)
	}
	q.bytes += len(p.data)
	q.mu.Unlock()
	q.signal()
	return nil
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// beginEntry is take, unless another entry is in flight and all commands can wait for it, or they wait for more reports.
// endEntry must follow if it returns any.
func (q *queue) beginEntry() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	fillsAnEntry := len(q.items) >= maxEntryCommands || q.bytes >= maxEntryBytes
	isUrgent := func(p *proposal) bool { return !p.canWait }
	if q.inFlight > 0 && !fillsAnEntry && !slices.ContainsFunc(q.items, isUrgent) {
		return nil // The other lane looks at the queue when its entry is done.
	}
	if wait := q.gatherWait(); wait > 0 && !fillsAnEntry {
		q.gathered.Reset(wait)
		return nil
	}
	batch := q.takeLocked()
	if len(batch) > 0 {
		q.inFlight++
	}
	return batch
}

func (q *queue) endEntry() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight--
}

// take returns the commands for the next entry; none if none wait.
func (q *queue) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.takeLocked()
}

func (q *queue) takeLocked() []*proposal {
	var out []*proposal
	size, n := 0, 0
	for _, p := range q.items {
		if s := entrySize(len(p.data)); len(out) == maxEntryCommands || size+s > maxEntryBytes {
			break
		} else if p.state.CompareAndSwap(proposalQueued, proposalTaken) {
			out, size = append(out, p), size+s
		}
		n++
		q.bytes -= len(p.data)
	}
	clear(q.items[:n])
	if q.items = q.items[n:]; len(q.items) == 0 {
		q.items = nil
	} else {
		q.signal()
	}
	return out
}
