package wake

import (
	"math"
	"testing"
	"time"
)

// Lease timing relies on pauses without jitter.
func TestPausesDoubleExactlyUpToTheLongest(t *testing.T) {
	const first, longest = 3 * time.Second, 20 * time.Second
	retry := NewBackoff(first, longest)
	for i, want := range []time.Duration{first, 2 * first, 4 * first, longest, longest} {
		if next, counted := retry.NextBackOff(), BackoffAfter(i+1, first, longest); next != want || counted != want {
			t.Errorf("pause %d is %v in a loop and %v by count, want %v", i+1, next, counted, want)
		}
	}
	if got := BackoffAfter(math.MaxInt, first, longest); got != longest {
		t.Errorf("the last pause is %v", got)
	}
}
