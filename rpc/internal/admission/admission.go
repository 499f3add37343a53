package admission

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// sampleEvery is the pause between two measurements of the delay.
	sampleEvery = 100 * time.Millisecond
	// maxDelay is the longest wait for a CPU that is no overload. A renewal waits about twenty times on its way, and has seconds to spare.
	maxDelay = 50 * time.Millisecond
	// maxJoinDelay is the same for joins. Each adds load for good, and a growing heap needs spare CPU for its next collection.
	maxJoinDelay = 10 * time.Millisecond
	// maxHandshakeDelay is the same for handshakes. After an outage each brings a node's renewals back, which must find spare CPU.
	maxHandshakeDelay = 15 * time.Millisecond
	// floor is the least rate of a class per second. A join costs as much as twenty renewals, so joins have a lower one.
	floor, joinFloor = 20, 3
	// A sample with overload multiplies the rates by decrease, and any other by increase: they double in under a second.
	decrease, increase = 0.7, 1.1
	// unusedFactor ends the limit of a class that uses less than that part of it.
	unusedFactor = 100
	// MaxWait is the longest wait for admission. The clients of agents and commands give up on a handshake a second later.
	MaxWait = 2 * time.Second
)

// Class is a kind of work that renewals come before.
type Class int

// The classes.
const (
	Handshakes Class = iota
	Joins
	Listings
	Submissions
	classes
)

// limits returns the delay above which the class is slowed down, and its least rate.
func (c Class) limits() (delay time.Duration, least float64) {
	switch c {
	case Joins:
		return maxJoinDelay, joinFloor
	case Handshakes:
		return maxHandshakeDelay, floor
	}
	return maxDelay, floor
}

// Control admits work. It is safe for concurrent use.
type Control struct {
	gates [classes]gate
}

type gate struct {
	limiter *rate.Limiter
	// head is held by the one caller that waits for the limiter, so that a change of the rate holds for all others at once.
	head chan struct{}
	// admitted counts since the last sample.
	admitted atomic.Int64
	// recent is the smoothed rate of admissions per second. It belongs to Run.
	recent float64
}

// New returns a Control that admits everything until Run finds an overload.
func New() *Control {
	c := new(Control)
	for class := range classes {
		c.gates[class].limiter = rate.NewLimiter(rate.Inf, floor)
		c.gates[class].head = make(chan struct{}, 1)
	}
	return c
}

// Admit waits for the turn of some work. It returns false after MaxWait, or when ctx ends.
func (c *Control) Admit(ctx context.Context, class Class) bool {
	g := &c.gates[class]
	if g.limiter.Limit() != rate.Inf && !g.awaitTurn(ctx) {
		return false
	}
	g.admitted.Add(1)
	return true
}

func (g *gate) awaitTurn(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, MaxWait)
	defer cancel()
	select {
	case g.head <- struct{}{}:
		defer func() { <-g.head }()
		return g.limiter.Wait(ctx) == nil
	case <-ctx.Done():
		return false
	}
}

// Run adjusts the rates until ctx ends. While hasManyAgents reports false, renewals need no protection and nothing is limited.
func (c *Control) Run(ctx context.Context, hasManyAgents func() bool) {
	for {
		began := time.Now()
		if !wake.Sleep(ctx, sampleEvery) {
			return
		}
		runtime.Gosched() // A timer's goroutine runs next; this one is to wait like any other.
		took := time.Since(began)
		delay := took - sampleEvery
		if !hasManyAgents() {
			delay = 0
		}
		c.adjust(took, delay)
	}
}

// adjust follows a sample that took some time, of which delay was a wait for a CPU.
func (c *Control) adjust(took, delay time.Duration) {
	for class := range classes {
		g := &c.gates[class]
		g.recent = (g.recent + float64(g.admitted.Swap(0))/took.Seconds()) / 2
		bearable, least := class.limits()
		switch limit := float64(g.limiter.Limit()); {
		case delay > bearable:
			g.limiter.SetLimit(rate.Limit(max(least, min(limit, g.recent)*decrease)))
		case g.limiter.Limit() == rate.Inf:
		case limit > unusedFactor*max(floor, g.recent):
			g.limiter.SetLimit(rate.Inf)
		default:
			g.limiter.SetLimit(rate.Limit(limit * increase))
		}
	}
}
