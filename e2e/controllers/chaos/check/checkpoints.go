package check

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkNewestResume checks G4: every rank resumes from a whole checkpoint, no older than the newest that an earlier attempt saved and no
// rollback has abandoned. A newer one is possible, if its writer was killed before it logged the save.
func checkNewestResume(r history.Record) Result {
	result := Result{Property: NewestResume, Unit: "restarts of a rank after a save"}
	events, rollbacks := eventsByJob(r), 0
	for _, job := range r.Jobs {
		var saves []history.Event
		required := map[int]history.Event{} // by attempt: the newest save when its first rank started
		for _, e := range events[job.ID] {
			switch e.Kind {
			case history.Saved:
				if _, isSuperseded := required[e.Attempt+1]; !isSuperseded { // The ledger refuses such a late save. checkOneAttempt judges it.
					saves = append(saves, e)
				}
			case history.Unreadable:
				result.addViolation("job %d: attempt %d resumed from step %d, which is missing or torn", job.ID, e.Attempt, e.Step)
			case history.Started:
				if _, isKnown := required[e.Attempt]; !isKnown {
					required[e.Attempt] = furthestOnBranch(job, saves, e.Attempt)
				}
				if isRolledBack(job, 1, e.Attempt, math.MaxInt) {
					rollbacks++
					if reached := furthestOnBranch(job, events[job.ID], e.Attempt).Step; e.Step > reached {
						result.addViolation("job %d: attempt %d resumed from the abandoned step %d; its branch had reached %d", job.ID, e.Attempt, e.Step, reached)
					}
				}
				save := required[e.Attempt]
				if save.Step > 0 {
					result.Checked++
				}
				if e.Step < save.Step {
					result.addViolation("job %d: rank %d of attempt %d resumed from step %d at %s, but attempt %d had saved step %d on %s at %s",
						job.ID, e.Rank, e.Attempt, e.Step, clock(e.Time), save.Attempt, save.Step, save.Node, clock(save.Time))
				}
			}
		}
	}
	result.Unit += fmt.Sprintf(", %d of them after a rollback", rollbacks)
	return result
}

// isRolledBack reports whether a job went back behind a step after one attempt, and before a later one.
func isRolledBack(job history.Job, writer, reader, step int) bool {
	return slices.ContainsFunc(job.Restarts, func(r history.Restart) bool {
		return writer <= r.Attempt && r.Attempt < reader && 0 < r.FromStep && r.FromStep < step
	})
}

// furthestOnBranch returns the first event with the highest step among those that lead to an attempt.
func furthestOnBranch(job history.Job, events []history.Event, attempt int) (furthest history.Event) {
	for _, e := range events {
		if e.Attempt < attempt && e.Step > furthest.Step && !isRolledBack(job, e.Attempt, attempt, e.Step) {
			furthest = e
		}
	}
	return furthest
}

// checkCheckpointsKept checks retention: a whole checkpoint disappears only while Keep newer whole ones exist.
func checkCheckpointsKept(r history.Record) Result {
	result := Result{Property: CheckpointsKept, Unit: "deleted checkpoints"}
	events := eventsByJob(r)
	for _, job := range r.Jobs {
		whole := map[int]bool{}
		for _, e := range events[job.ID] {
			isResume := e.Kind == history.Started && e.Step > 0
			if e.Kind == history.Saved || isResume {
				whole[e.Step] = true
			}
			if e.Kind != history.Listed {
				continue
			}
			remaining := slices.DeleteFunc(slices.Clone(e.Listing), func(step int) bool { return !whole[step] })
			for _, step := range slices.Sorted(maps.Keys(whole)) {
				if slices.Contains(remaining, step) {
					continue
				}
				delete(whole, step)
				result.Checked++
				if countAbove(remaining, step) < job.Keep {
					result.addViolation("job %d keeps %d checkpoints, but step %d was gone at %s, when the whole ones were %v",
						job.ID, job.Keep, step, clock(e.Time), remaining)
				}
			}
		}
	}
	return result
}

func countAbove(steps []int, limit int) int {
	count := 0
	for _, step := range steps {
		if step > limit {
			count++
		}
	}
	return count
}
