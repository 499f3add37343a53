package check

import (
	"fmt"
	"math"
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkLocalSets checks that the ranks of a restart have their own parts of one local checkpoint of an earlier attempt, or all have none.
func checkLocalSets(r history.Record) Result {
	result := Result{Property: localSets}
	type attemptKey struct {
		job     uint32
		attempt int
	}
	sets, loaded := map[attemptKey][]int{}, 0
	for _, e := range r.Events {
		if e.Kind != history.Started || e.Attempt == 1 {
			continue
		}
		result.Checked++
		var set []int
		if part := e.Listing; len(part) > 0 {
			loaded, set = loaded+1, part[1:]
			if len(part) != 3 || part[0] != e.Rank || part[1] >= e.Attempt {
				result.addViolation("job %d: rank %d of attempt %d got a local part whose rank, attempt and step are %v", e.JobID, e.Rank, e.Attempt, part)
			} else if slices.ContainsFunc(r.Jobs, func(job history.Job) bool {
				return job.ID == e.JobID && isRolledBack(job, part[1], e.Attempt, math.MaxInt)
			}) {
				result.addViolation("job %d: attempt %d got a local part of attempt %d, which was rolled back", e.JobID, e.Attempt, part[1])
			}
		}
		key := attemptKey{e.JobID, e.Attempt}
		if first, isKnown := sets[key]; !isKnown {
			sets[key] = set
		} else if !slices.Equal(set, first) {
			result.addViolation("job %d: the ranks of attempt %d got local parts with the attempts and steps %v and %v", e.JobID, e.Attempt, first, set)
		}
	}
	result.Unit = fmt.Sprintf("restarts of a rank, %d of them from a local checkpoint", loaded)
	return result
}
