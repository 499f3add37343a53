package check

import (
	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkExactlyOnce checks G1 against the final list of jobs: each acknowledged submission made one job, each acknowledged
// cancellation holds, and no rank of an attempt started twice. checkLinearizable covers lost and repeated updates.
func checkExactlyOnce(r history.Record) Result {
	result := Result{Property: ExactlyOnce, Unit: "acknowledged submissions and cancellations"}
	byID := map[uint32]history.Job{}
	idOfName := map[string]uint32{}
	for _, job := range r.Jobs {
		if other, exists := idOfName[job.Name]; exists {
			result.addViolation("one submission of %s made jobs %d and %d", job.Name, other, job.ID)
		}
		byID[job.ID], idOfName[job.Name] = job, job.ID
	}
	for _, request := range r.Requests {
		isLasting := request.Verb == history.Submit || request.Verb == history.Cancel
		if !isLasting || request.Outcome != history.Done {
			continue
		}
		result.Checked++
		switch job, exists := byID[request.JobID]; {
		case !exists:
			result.addViolation("job %d (%s) does not exist, but a %s was acknowledged at %s", request.JobID, request.Name, request.Verb, clock(request.Return))
		case job.Name != request.Name:
			result.addViolation("job id %d was acknowledged for %s at %s, but belongs to %s", job.ID, request.Name, clock(request.Return), job.Name)
		case request.Verb == history.Cancel && job.State != "CANCELLED":
			result.addViolation("job %d is %s, but its cancellation was acknowledged at %s", job.ID, job.State, clock(request.Return))
		}
	}
	findDoubleStarts(r, &result)
	return result
}

func findDoubleStarts(r history.Record, result *Result) {
	type task struct {
		job           uint32
		attempt, rank int
	}
	starts := map[task]history.Event{}
	for _, e := range r.Events {
		if e.Kind != history.Started {
			continue
		}
		key := task{e.JobID, e.Attempt, e.Rank}
		if first, exists := starts[key]; exists {
			result.addViolation("rank %d of attempt %d of job %d started on %s at %s, and again on %s at %s",
				e.Rank, e.Attempt, e.JobID, first.Node, clock(first.Time), e.Node, clock(e.Time))
		}
		starts[key] = e
	}
}
