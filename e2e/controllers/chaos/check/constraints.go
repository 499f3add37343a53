package check

import (
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkConstraints checks that a stage starts only after the stage before it has finished for the last time, and that a job in a
// reservation runs on the reserved node.
func checkConstraints(r history.Record) Result {
	result := Result{Property: Constraints, Unit: "starts with a dependency or reservation"}
	events := eventsByJob(r)
	for _, job := range r.Jobs {
		for _, e := range events[job.ID] {
			isConstrained := job.After != 0 || job.ReservedNode != ""
			if e.Kind != history.Started || !isConstrained {
				continue
			}
			result.Checked++
			if job.ReservedNode != "" && e.Node != job.ReservedNode {
				result.addViolation("job %d started on %s at %s, but its reservation has only %s", job.ID, e.Node, clock(e.Time), job.ReservedNode)
			}
			if job.After != 0 && !hasFinishedBefore(events[job.After], e) {
				result.addViolation("job %d started at %s, before job %d, on which it depends, had finished", job.ID, clock(e.Time), job.After)
			}
		}
	}
	return result
}

func hasFinishedBefore(events []history.Event, start history.Event) bool {
	lastAttempt := 0
	for _, e := range events {
		lastAttempt = max(lastAttempt, e.Attempt)
	}
	return slices.ContainsFunc(events, func(e history.Event) bool {
		return e.Attempt == lastAttempt && e.Kind == history.Finished && e.Time.Before(start.Time)
	})
}
