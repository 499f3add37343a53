package check

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// wakeUpGrace is how long after a host's pause its overdue supervisors may take to kill their tasks.
const wakeUpGrace = 5 * time.Second

// replicasRole is that of a job with replica groups of one node. Its events have the group as rank, and the group's restarts as step.
const replicasRole history.Role = "replicas"

// checkOneHolder checks G2 for slots: once a restarted group has logged anything, its earlier process never logs again.
func checkOneHolder(r history.Record, events []history.Event, result *Result) (restarts int) {
	type slot struct{ attempt, group int }
	newest := map[slot]history.Event{}
	for _, e := range events {
		switch first, isKnown := newest[slot{e.Attempt, e.Rank}]; {
		case !isKnown || e.Step > first.Step:
			newest[slot{e.Attempt, e.Rank}] = e
			restarts += min(1, e.Step)
		case e.Step < first.Step:
			message := fmt.Sprintf("job %d: group %d of attempt %d still ran on %s at %s, but had restarted on %s at %s",
				e.JobID, e.Rank, e.Attempt, e.Node, clock(e.Time), first.Node, clock(first.Time))
			result.addCase(message, wasPausedAcross(r, e, first.Time), pausedExcuse)
		}
	}
	return restarts
}

const pausedExcuse = "the whole host was paused, and its power fence failed"

// checkOneAttempt checks G2: once an attempt has logged anything, no rank of an earlier attempt logs again.
func checkOneAttempt(r history.Record) Result {
	result := Result{Property: OneAttempt, Unit: "restarts"}
	events := eventsByJob(r)
	for _, job := range r.Jobs {
		if job.Role == replicasRole {
			result.Unit += fmt.Sprintf(", and %d of a replica group", checkOneHolder(r, events[job.ID], &result))
		}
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
			result.addCase(message, isExcused, pausedExcuse)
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
