package wake

import (
	"time"

	"github.com/cenkalti/backoff/v7"
)

// Backoff yields the pauses of one retry or polling loop. It is not safe for concurrent use.
type Backoff = backoff.ExponentialBackOff

// NewBackoff returns pauses that double from first to longest. They are exact: a loop that many nodes run at once passes them to Jitter.
func NewBackoff(first, longest time.Duration) *Backoff {
	return &Backoff{InitialInterval: first, MaxInterval: longest, Multiplier: 2}
}

// BackoffAfter returns the pause after a number of consecutive failures, for callers that keep a count instead of a loop.
// It is first up to one failure, and then doubles up to longest.
func BackoffAfter(failures int, first, longest time.Duration) time.Duration {
	pause := first
	for ; failures > 1 && pause < longest; failures-- {
		pause *= 2
	}
	return min(pause, longest)
}
