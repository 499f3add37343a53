package supervise

import (
	"sync"
	"time"
)

// killMemory is how long a kill explains a failure, at least. A launcher takes up to 30 s to end its other workers.
const killMemory = time.Minute

// killWatch tells whether a process was lately killed for memory in the cgroup that a step shares with the whole node. The
// kernel does not say which. A nil killWatch has seen no kill.
type killWatch struct {
	count func() uint64

	mu sync.Mutex
	// older and newer are the counts at the last two ticks of timer.
	older, newer uint64
	timer        *time.Timer
}

func watchKills(count func() uint64) *killWatch {
	w := &killWatch{count: count, newer: count()}
	w.older = w.newer
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(killMemory, w.tick)
	return w
}

func (w *killWatch) tick() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.older, w.newer = w.newer, w.count()
		w.timer.Reset(killMemory)
	}
}

func (w *killWatch) hasSeenKill() bool {
	if w == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.count() > w.older
}

func (w *killWatch) stop() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
}
