package serve

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Bounds of a route.
const (
	// silentController is the silence after which a caller's departure counts against the controller. It is below the callers' patience.
	silentController = 500 * time.Millisecond
	// avoidFor is how long calls go to other controllers after one has failed. Those pass the calls on to the leader.
	avoidFor = 10 * time.Second
)

// route chooses the controller for forwarded calls: the leader, unless this host has just failed to reach it. Safe for concurrent use.
type route struct {
	mu     sync.Mutex
	leader string
	failed map[string]time.Time
}

// choose returns one of the controllers, of which there must be at least one.
func (r *route) choose(controllers []string, now time.Time) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.failed, func(_ string, at time.Time) bool { return now.Sub(at) >= avoidFor })
	isUsable := func(address string) bool { return r.failed[address].IsZero() }
	if slices.Contains(controllers, r.leader) && isUsable(r.leader) {
		return r.leader
	}
	return controllers[max(0, slices.IndexFunc(controllers, isUsable))]
}

func (r *route) prefer(leader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leader = leader
}

func (r *route) avoid(address string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed == nil {
		r.failed = map[string]time.Time{}
	}
	r.failed[address] = now
}
