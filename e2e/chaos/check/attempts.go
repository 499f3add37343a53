package check

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/chaos/history"
)

// wakeUpGrace is how long after a host's pause its overdue supervisors may take to kill their tasks.
const wakeUpGrace = 5 * time.Second

// checkOneAttempt checks G2: once an attempt has logged anything, no rank of an earlier attempt logs again.
func checkOneAttempt(r history.Record) Result {
	result := Result{Property: OneAttempt, Unit: "restarts"}
	events := eventsByJob(r)
	for _, job := range r.Jobs {
		var newest history.Event // the first event of the highest attempt so far
		reported := map[string]bool{}
		for _, e := range events[job.ID] {
			if e.Attempt > newest.Attempt {
				if newest.Attempt > 0 {
					result.Checked++
				}
				newest = e
			}
			if e.Attempt == newest.Attempt {
				continue
			}
			isExcused := wasPausedAcross(r, e, newest.Time)
			key := fmt.Sprint(e.Attempt, e.Rank, isExcused)
			if reported[key] {
				continue
			}
			reported[key] = true
			message := fmt.Sprintf("job %d: rank %d of attempt %d still ran on %s at %s, but attempt %d had started on %s at %s",
				job.ID, e.Rank, e.Attempt, e.Node, clock(e.Time), newest.Attempt, newest.Node, clock(newest.Time))
			result.addCase(message, isExcused, "the whole host was paused, and its power fence failed")
		}
	}
	return result
}

// wasPausedAcross reports whether an event comes from a host that has just woken from a pause during which the next attempt started.
// Only a pause with a broken power fence counts: a working one must prevent the overlap.
func wasPausedAcross(r history.Record, e history.Event, restart time.Time) bool {
	return slices.ContainsFunc(r.Faults, func(f history.Fault) bool {
		isPause := f.Kind == lateWakeUp && slices.Contains(f.Hosts, e.Node)
		return isPause && f.Start.Before(restart) && isActive(f, e.Time.Add(-wakeUpGrace), e.Time)
	})
}
