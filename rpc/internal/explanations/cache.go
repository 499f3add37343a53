package explanations

import (
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxWait is how long a caller waits for the scheduler, so that a page appears within a second.
	maxWait = 300 * time.Millisecond
	// lifetimePerCost times its cost and the number of watched jobs is how long an explanation is used, up to maxLifetime.
	// Polling then takes 1 % of a core of the leader for each controller, and a forecast still follows the cluster.
	lifetimePerCost = 100
	maxLifetime     = 30 * time.Minute
	// watchedFor is how long after the last call a job's explanation is kept. It outlasts the pause of a slow page.
	watchedFor = time.Minute
	// maxWatched bounds memory: an explanation can name thousands of nodes.
	maxWatched = 256
	// maxQuestions bounds the questions that wait at the leader, which answers one at a time.
	maxQuestions = 4
)

// Cache has the explanations of the jobs that callers watch. Set the exported fields before use. It is safe for concurrent use.
type Cache struct {
	// Ask asks the scheduler. It must return within a bounded time.
	Ask func(jobID uint32) (*apiv1.ExplainJobResponse, error)
	// Go starts a goroutine, for which its owner waits.
	Go func(func())

	mu        sync.Mutex
	watched   map[uint32]*entry
	questions int
}

// Result is an explanation, which other callers share and none may modify.
type Result struct {
	// Explanation is nil until the scheduler has answered.
	Explanation *apiv1.ExplainJobResponse
	Age         time.Duration
}

// entry is what is known about one job. Cache.mu guards its fields.
type entry struct {
	job    *apiv1.Job
	readAt time.Time
	// answered is closed when the open question has its answer; nil if no question is open.
	answered chan struct{}

	explanation *apiv1.ExplainJobResponse
	err         error
	askedAt     time.Time
	cost        time.Duration
}

// Get returns the newest explanation of a job in its present form. The record must not change afterwards.
func (c *Cache) Get(ctx context.Context, job *apiv1.Job) (Result, error) {
	e, answered := c.watch(job)
	if answered != nil {
		select {
		case <-answered:
		case <-time.After(maxWait):
		case <-ctx.Done():
			return Result{}, ctx.Err()
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.err != nil && c.watched[job.Id] == e {
		delete(c.watched, job.Id) // the next call asks again
	}
	if e.explanation == nil {
		return Result{}, e.err
	}
	return Result{Explanation: e.explanation, Age: time.Since(e.askedAt)}, nil
}

// watch returns the job's entry, and a channel if there is an answer to wait for.
func (c *Cache) watch(job *apiv1.Job) (*entry, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.watched, func(_ uint32, e *entry) bool { return time.Since(e.readAt) > watchedFor })
	e := c.watched[job.Id]
	if e == nil || !waitsAlike(e.job, job) {
		e = c.add(job)
	}
	e.readAt = time.Now()
	lifetime := min(e.cost*lifetimePerCost*time.Duration(len(c.watched)), maxLifetime)
	isDue := e.err == nil && time.Since(e.askedAt) >= lifetime
	if isDue && e.answered == nil && c.questions < maxQuestions {
		c.startQuestion(e)
	}
	return e, e.answered
}

// waitsAlike reports whether one explanation fits two versions of a job.
func waitsAlike(a, b *apiv1.Job) bool {
	x, y := a.Status, b.Status
	isSameWait := x.State == y.State && x.Attempt == y.Attempt && x.Reason == y.Reason && x.Held == y.Held && x.Dependency == y.Dependency
	isSameRequest := x.Priority == y.Priority && x.TimeLimitS == y.TimeLimitS && proto.Equal(a.Spec, b.Spec)
	return isSameWait && isSameRequest
}

// add replaces the job's entry. In a full cache, it takes the place of the entry that was read longest ago.
func (c *Cache) add(job *apiv1.Job) *entry {
	if c.watched == nil {
		c.watched = map[uint32]*entry{}
	}
	delete(c.watched, job.Id)
	if len(c.watched) == maxWatched {
		var oldest *entry
		for _, e := range c.watched {
			if oldest == nil || e.readAt.Before(oldest.readAt) {
				oldest = e
			}
		}
		delete(c.watched, oldest.job.Id)
	}
	c.watched[job.Id] = &entry{job: job}
	return c.watched[job.Id]
}

func (c *Cache) startQuestion(e *entry) {
	c.questions++
	e.answered = make(chan struct{})
	c.Go(func() {
		askedAt := time.Now()
		explanation, err := c.Ask(e.job.Id)
		c.mu.Lock()
		defer c.mu.Unlock()
		e.explanation, e.err, e.askedAt, e.cost = explanation, err, askedAt, time.Since(askedAt)
		close(e.answered)
		e.answered = nil
		c.questions--
	})
}
