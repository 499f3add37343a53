package gctune

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// During a collection, each goroutine that allocates must first help to mark. When thousands run at once, as in a large cluster's
// failover, Raft's goroutines wait behind them for longer than an election timeout. A process with that many goroutines therefore
// gets a reserve on top of the usual headroom, and uses it to put a collection off until a surge of work is over.

const (
	// manyGoroutines is reached with about 700 agents. The help of fewer takes under half an election timeout.
	manyGoroutines = 2000
	// reservePerGoroutine covers about twice what a failover allocates.
	reservePerGoroutine = 32 << 10
	// A second is calm if it allocates at most surgeFactor times the average of about averageSeconds. Lasting load is no surge.
	surgeFactor, averageSeconds = 2, 60
	// calmSeconds in a row end a surge. They cover the restart of a failed controller, and the first renewals after it.
	calmSeconds = 20
	// distantPercent is a heap goal that no collection comes near. GOMEMLIMIT still holds.
	distantPercent = 100_000
)

// expected is process-wide, as the collector's settings are.
var expected atomic.Pointer[func() int]

// ExpectGoroutines gives the process a reserve for goroutines that have yet to start. After an outage, a controller's heap would
// otherwise be collected several times as it grows, while all agents connect.
func ExpectGoroutines(count func() int) { expected.Store(&count) }

func countGoroutines() int {
	if count := expected.Load(); count != nil {
		return max(runtime.NumGoroutine(), (*count)())
	}
	return runtime.NumGoroutine()
}

func reserveFor(goroutines int) uint64 {
	if goroutines < manyGoroutines {
		return 0
	}
	return uint64(goroutines) * reservePerGoroutine
}

// allocationRate tells calm seconds from surges.
type allocationRate struct {
	// average is in bytes per second.
	average uint64
	calmFor int
}

// observe takes in the bytes of one second, and reports whether no surge is going on.
func (r *allocationRate) observe(bytes uint64) (isCalm bool) {
	if r.calmFor++; bytes > surgeFactor*r.average {
		r.calmFor = 0
	}
	r.average = (r.average*(averageSeconds-1) + bytes) / averageSeconds
	return r.calmFor >= calmSeconds
}

// collectInBackground collects with no heap goal in sight, so that the runtime's own workers mark and no other goroutine must help.
func collectInBackground() {
	defer debug.SetGCPercent(debug.SetGCPercent(distantPercent))
	runtime.GC()
}

// awaitCollection returns true at the first calm moment after the headroom was allocated, or when the reserve is used up too. It returns
// false if the runtime has collected or ctx has ended before.
func (r *allocationRate) awaitCollection(ctx context.Context, headroom, reserve uint64, collected <-chan struct{}) bool {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	first := allocatedBytes()
	for last := first; ; {
		select {
		case <-ticker.C:
		case <-collected:
			return false
		case <-ctx.Done():
			return false
		}
		now := allocatedBytes()
		if r.observe(now-last) && now-first >= headroom || now-first >= headroom+reserve {
			return true
		}
		last = now
	}
}

func allocatedBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
