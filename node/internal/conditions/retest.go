package conditions

import (
	"context"
	"sync"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// Retest runs the node's checks after a failure was charged to it. The controllers repeat the request in each response until a
// Sync says that the checks are done, so the checks run once for each unbroken series of requests.
type Retest struct {
	due wake.Signal

	mu            sync.Mutex
	running, done bool
}

// NewRetest returns a Retest with no request.
func NewRetest() *Retest { return &Retest{due: wake.NewSignal()} }

// SetWanted takes from a response whether the controllers ask for the checks.
func (r *Retest) SetWanted(wanted bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !wanted:
		r.done = false
	case !r.done && !r.running:
		r.running = true
		r.due.Notify()
	}
}

// Done reports whether the requested checks have run. Read it before the conditions that go into the same Sync: otherwise the
// controllers may see "done" without the failure that the checks found.
func (r *Retest) Done() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done
}

// Run serves requests until ctx ends. check runs the checks and publishes their results; it returns false if ctx interrupted it.
// finished is called when Done has become true.
func (r *Retest) Run(ctx context.Context, check func(context.Context) bool, finished func()) {
	for r.due.Wait(ctx) && check(ctx) {
		r.mu.Lock()
		r.running, r.done = false, true
		r.mu.Unlock()
		finished()
	}
}
