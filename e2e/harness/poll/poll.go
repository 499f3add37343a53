// Package poll paces the loops in which tests wait for a condition.
package poll

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
)

// Until waits for a condition, and reports whether it came true. The caller fails the test if it did not.
//
// An expired wait alone cannot tell a slow machine from a wrong result, so Until waits up to twice the bound. Only a
// condition that comes true in the second half counts as a missed bound, for which CI repeats a test.
func Until(t testing.TB, bound time.Duration, what string, holds func() bool) bool {
	t.Helper()
	began, isLate := time.Now(), false
	for ; !holds(); Pause(began) {
		waited := time.Since(began)
		if waited > 2*bound {
			return false
		}
		isLate = waited > bound
	}
	if isLate {
		waketest.MissedBound(t, "waited %v instead of %v until %s", time.Since(began), bound, what)
	}
	return true
}

// Pause sleeps between two checks of a wait that began at a time. Most checks start a command, so a wait that keeps its first pace takes
// the processor from the cluster that it waits for. A wait ends at most a tenth later than it could.
func Pause(began time.Time) {
	const shortest, longest = 20 * time.Millisecond, 400 * time.Millisecond
	time.Sleep(min(max(time.Since(began)/10, shortest), longest))
}
