package admission

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

// offer has 100 callers ask again and again for some seconds. The controller is overloaded while it admits more than capacity a
// second. It returns the admissions per second.
func offer(c *Control, class Class, capacity float64, seconds int) float64 {
	ctx, cancel := context.WithCancel(context.Background())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer cancel()
	var admitted atomic.Int64
	for range 100 {
		callers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				if c.Admit(ctx, class) {
					admitted.Add(1)
				}
			}
		})
	}
	for range seconds * int(time.Second/sampleEvery) {
		before := admitted.Load()
		time.Sleep(sampleEvery)
		var delay time.Duration
		if float64(admitted.Load()-before)/sampleEvery.Seconds() > capacity {
			delay = 2 * maxDelay
		}
		c.adjust(sampleEvery, delay)
	}
	return float64(admitted.Load()) / float64(seconds)
}

func TestWorkIsAdmittedAtAboutTheRateThatTheControllerCanBear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		offer(c, Joins, 500, 3)
		if got := offer(c, Joins, 500, 10); got < 300 || got > 550 {
			t.Errorf("%.0f a second were admitted where 500 are bearable", got)
		}
	})
}

func TestNoClassStarvesAndEveryLimitEndsWithTheOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		offer(c, Submissions, -1, 3)
		if got := offer(c, Submissions, -1, 10); got < floor*0.9 || got > floor*1.3 {
			t.Errorf("%.0f a second were admitted in a lasting overload", got)
		}
		if !c.Admit(t.Context(), Handshakes) {
			t.Error("submissions kept a handshake out")
		}
		offer(c, Submissions, 1e9, 20)
		for class := range classes {
			if limit := c.gates[class].limiter.Limit(); limit != rate.Inf {
				t.Errorf("class %d is still limited to %v", class, limit)
			}
		}
	})
}

func TestJoinsAreSlowedDownBeforeUsersAre(t *testing.T) {
	c := New()
	c.adjust(sampleEvery, 2*maxJoinDelay)
	if joins, submissions := c.gates[Joins].limiter.Limit(), c.gates[Submissions].limiter.Limit(); joins != joinFloor || submissions != rate.Inf {
		t.Errorf("the limits are %v joins and %v submissions a second", joins, submissions)
	}
}
