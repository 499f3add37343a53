package check

import (
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkProgress checks the time after the faults: the cluster accepts a job, every trainer saves again, and every job that can run
// completes, by Muster's word and by its own log.
func checkProgress(r history.Record) Result {
	result := Result{Property: Progress, Unit: "jobs that had to complete", Violations: slices.Clone(r.Problems)}
	events := eventsByJob(r)
	for _, job := range r.Jobs {
		if job.Role == history.Target {
			continue
		}
		result.Checked++
		hasFinished := slices.ContainsFunc(events[job.ID], func(e history.Event) bool { return e.Kind == history.Finished })
		hasSaved := slices.ContainsFunc(events[job.ID], func(e history.Event) bool { return e.Kind == history.Saved && e.Time.After(r.Healed) })
		switch {
		case job.State != history.Completed:
			result.addViolation("job %d (%s) is %s at the end: %s", job.ID, job.Name, job.State, job.Reason)
		case !hasFinished:
			result.addViolation("job %d (%s) is COMPLETED, but its program never finished", job.ID, job.Name)
		case job.Role == history.Trainer && !hasSaved:
			result.addViolation("job %d (%s) saved nothing after the faults ended at %s", job.ID, job.Name, clock(r.Healed))
		}
	}
	hasAccepted := slices.ContainsFunc(r.Requests, func(request history.Request) bool {
		return request.Verb == history.Submit && request.Outcome == history.Done && request.Call.After(r.Healed)
	})
	if result.Checked > 0 && !hasAccepted {
		result.addViolation("no submission was acknowledged after the faults ended at %s", clock(r.Healed))
	}
	return result
}
