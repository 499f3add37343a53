// Package poll paces the loops in which tests wait for a condition.
package poll

import "time"

// Pause sleeps between two checks of a wait that began at a time. Most checks start a command, so a wait that keeps its first pace takes
// the processor from the cluster that it waits for. A wait ends at most a tenth later than it could.
func Pause(began time.Time) {
	const shortest, longest = 20 * time.Millisecond, 400 * time.Millisecond
	time.Sleep(min(max(time.Since(began)/10, shortest), longest))
}
