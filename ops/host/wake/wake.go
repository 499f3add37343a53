package wake

import (
	"context"
	"math/rand/v2"
	"time"
)

// Signal wakes one goroutine, which receives from it. Notifications that arrive before the receive count as one.
type Signal chan struct{}

// NewSignal returns a signal that has not been notified.
func NewSignal() Signal { return make(Signal, 1) }

// Notify never blocks, so it may be called under any lock. On a nil Signal it does nothing.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Wait waits for a notification. It returns false if ctx ended first.
func (s Signal) Wait(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-s:
		return true
	}
}

// IsClosed reports whether a channel on which nothing is sent has been closed. It never blocks.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Sleep waits for d. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepOrWake(ctx, d, nil) }

// SleepOrWake is Sleep, but returns sooner if it can receive from early.
func SleepOrWake(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-early:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Jitter returns a random delay between d/2 and d, so that the nodes of a cluster do not retry in step.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d/2+1) }
