package control

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

const (
	// standbyFromJobs is the number of active jobs from which a follower keeps the planner's view loaded. A new leader
	// loads a shorter queue in about half a second. The view is dropped below half that number.
	standbyFromJobs = 100_000
	// standbyEvery is how often the view catches up, and so the most that a new leader has left to read.
	standbyEvery = 500 * time.Millisecond
	// standbyRest is the pause between two slices of a load. It leaves the processor to the log, and the view to a
	// term that begins.
	standbyRest = 20 * time.Millisecond
	// compactEvery is how often the view releases the memory of jobs that left the queue.
	compactEvery = 30 * time.Second
)

// standby is a planner's view that follows the state while this controller does not plan. It never plans, so it holds
// no decision of any term: it equals the view that a new leader would load.
type standby struct {
	// fromJobs is standbyFromJobs; tests lower it.
	fromJobs int

	mu sync.Mutex
	// suspended is set while a term's planner runs.
	suspended bool
	mirror    mirror.Mirror
	lineage   state.Lineage
	compacted time.Time
}

// Standby keeps a long queue loaded for the planner while this controller follows, so that it can place jobs as soon
// as it is elected. It returns when ctx ends. Lead works without it, but then loads the whole queue first.
func (c *Control) Standby(ctx context.Context) {
	wake.Supervise(c.ReportPanics(ctx), "standby", func(ctx context.Context) {
		for wake.Sleep(ctx, c.standby.catchUp(c.cfg.Replica.View())) {
		}
	})
}

// catchUp takes in what changed, and returns when to call it again.
func (s *standby) catchUp(v *fsm.View) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropIfRestored(v)
	least := s.fromJobs
	if s.mirror.View() != nil {
		least /= 2
	}
	if s.suspended || !v.Bootstrapped() || v.ActiveJobCount() < least {
		s.mirror = mirror.Mirror{}
		return standbyEvery
	}
	// The view is put back only if nothing panics: a term must not take over one that is half updated.
	updated := s.mirror
	s.mirror = mirror.Mirror{}
	updated.Follow(v)
	updated.Reweigh(v, clustertime.Now())
	if time.Since(s.compacted) >= compactEvery {
		updated.View().Compact()
		s.compacted = time.Now()
	}
	s.mirror = updated
	if s.mirror.IsReading() {
		return standbyRest
	}
	return standbyEvery
}

// dropIfRestored forgets the view if a snapshot replaced the state: a snapshot does not say which reservations,
// accounts or QOS were removed.
func (s *standby) dropIfRestored(v *fsm.View) {
	if s.lineage != v.Lineage() {
		s.mirror, s.lineage = mirror.Mirror{}, v.Lineage()
	}
}

// suspend hands the view, which may be empty, to a term's planner. v is the newest state.
func (s *standby) suspend(v *fsm.View) mirror.Mirror {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropIfRestored(v)
	loaded := s.mirror
	s.mirror, s.suspended = mirror.Mirror{}, true
	return loaded
}

// resume follows the state again, from scratch: the planner's view holds decisions of the term that ended.
func (s *standby) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspended = false
}
