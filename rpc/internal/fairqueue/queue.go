package fairqueue

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// crowdSize is the number of simultaneous requests, or of recent users, above which the queue is crowded. A few people
	// at terminals stay below it.
	crowdSize = 4
	// crowdMemory is how long a user counts as recent and a crowd as present. It spans the pauses of pollers.
	crowdMemory = 5 * time.Second
	// burst is for how long an unused share is saved up.
	burst = time.Second
	// absence is after how long without a request a user is a newcomer again.
	absence = 30 * time.Second
	// newcomerTime is how long a newcomer goes first: enough for all pages of one listing.
	newcomerTime = 3 * time.Second
	// newcomerCredit is how far newcomers may run ahead of the pace. The other requests wait for that afterwards.
	newcomerCredit = 3 * time.Second
)

// Config describes a Queue.
type Config struct {
	// Slots is how many requests work at a time.
	Slots int
	// Cores is the CPU time per second that a crowd may use while other work competes.
	Cores float64
	// HasOtherWork reports whether other work competes. It is called under the queue's lock and must not wait.
	HasOtherWork func() bool
}

// Queue admits requests one turn at a time. It is safe for concurrent use.
type Queue struct {
	config Config

	mu      sync.Mutex
	working int
	waiting []*request // in order of arrival
	users   map[uint32]*user
	// virtualTime is the service of the user whose turn began last. An idle user's service is raised to it, so that
	// waiting earns no credit.
	virtualTime time.Duration
	// nextTurn is when the share will have paid for the turns so far.
	nextTurn     time.Time
	crowdedUntil time.Time
	timer        *time.Timer
}

type user struct {
	// requests counts those that wait or work.
	requests int
	// service is the cost of the user's turns, on the scale of Queue.virtualTime.
	service             time.Duration
	firstSeen, lastSeen time.Time
}

func (u *user) isNewcomer(now time.Time) bool {
	return u.requests == 1 && now.Sub(u.firstSeen) < newcomerTime
}

type request struct {
	user     *user
	admitted chan struct{}
}

// New returns an empty queue.
func New(config Config) *Queue {
	return &Queue{config: config, users: map[uint32]*user{}}
}

// Acquire waits for a turn, or returns the context's error. The caller must call release once, with the CPU time that
// the turn has cost or is going to cost.
func (q *Queue) Acquire(ctx context.Context, uid uint32) (release func(cost time.Duration), err error) {
	own := q.enqueue(uid)
	select {
	case <-own.admitted:
		return func(cost time.Duration) { q.leave(own, cost) }, nil
	case <-ctx.Done():
		q.leave(own, 0)
		return nil, ctx.Err()
	}
}

func (q *Queue) enqueue(uid uint32) *request {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(q.users, func(_ uint32, u *user) bool { return u.requests == 0 && now.Sub(u.lastSeen) > absence })
	caller := q.users[uid]
	if caller == nil {
		caller = &user{firstSeen: now}
		q.users[uid] = caller
	}
	caller.requests++
	caller.lastSeen = now
	caller.service = max(caller.service, q.virtualTime)
	own := &request{user: caller, admitted: make(chan struct{})}
	q.waiting = append(q.waiting, own)
	q.admit(now)
	return own
}

// leave removes a request that waits or works.
func (q *Queue) leave(own *request, cost time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	if i := slices.Index(q.waiting, own); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	} else {
		q.working--
	}
	own.user.requests--
	own.user.lastSeen = now
	own.user.service += cost
	if q.isPaced(now) {
		if earliest := now.Add(-burst); q.nextTurn.Before(earliest) {
			q.nextTurn = earliest
		}
		q.nextTurn = q.nextTurn.Add(time.Duration(float64(cost) / q.config.Cores))
	}
	q.admit(now)
}

// admit starts the turns that are due, and sets the timer for the next.
func (q *Queue) admit(now time.Time) {
	isPaced := q.isPaced(now)
	for q.working < q.config.Slots && len(q.waiting) > 0 {
		i := q.chooseNext(now)
		next := q.waiting[i]
		wait := q.nextTurn.Sub(now)
		if next.user.isNewcomer(now) {
			wait -= newcomerCredit
		}
		if isPaced && wait > 0 {
			// The other work may end before the wait does.
			q.admitAfter(min(wait, burst))
			return
		}
		q.waiting = slices.Delete(q.waiting, i, i+1)
		q.working++
		if !next.user.isNewcomer(now) {
			q.virtualTime = max(q.virtualTime, next.user.service)
		}
		close(next.admitted)
	}
}

func (q *Queue) admitAfter(wait time.Duration) {
	if q.timer != nil {
		q.timer.Stop()
	}
	q.timer = time.AfterFunc(wait, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.admit(time.Now())
	})
}

// chooseNext returns the index of the waiting request that goes first.
func (q *Queue) chooseNext(now time.Time) int {
	best := 0
	for i, candidate := range q.waiting {
		if goesBefore(candidate.user, q.waiting[best].user, now) {
			best = i
		}
	}
	return best
}

func goesBefore(a, b *user, now time.Time) bool {
	if a.isNewcomer(now) != b.isNewcomer(now) {
		return a.isNewcomer(now)
	}
	return a.service < b.service
}

func (q *Queue) isPaced(now time.Time) bool {
	if q.working+len(q.waiting) > crowdSize || q.hasManyRecentUsers(now) {
		q.crowdedUntil = now.Add(crowdMemory)
	}
	return q.config.HasOtherWork() && now.Before(q.crowdedUntil)
}

func (q *Queue) hasManyRecentUsers(now time.Time) bool {
	recent := 0
	for _, u := range q.users {
		if now.Sub(u.lastSeen) < crowdMemory {
			recent++
		}
		if recent > crowdSize {
			return true
		}
	}
	return false
}
