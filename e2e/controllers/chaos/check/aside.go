package check

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkSetAside checks what a program that picks its own checkpoint finds at each start. Every whole save is still in
// place, unless a rollback has abandoned it. Then it is set aside, and still whole. checkNewestResume judges the pick.
func checkSetAside(r history.Record) Result {
	result := Result{Property: setAside}
	events, abandoned := eventsByJob(r), 0
	for _, job := range r.Jobs {
		var saves []history.Event
		var torn, whole []int
		newestAttempt := 0
		for _, e := range events[job.ID] {
			if e.Attempt < newestAttempt { // checkOneAttempt judges such a late line.
				continue
			}
			newestAttempt = e.Attempt
			switch e.Kind {
			case history.Saved:
				saves = append(saves, e)
			case history.TornAside:
				torn = e.Listing
			case history.WholeAside:
				whole = e.Listing
			case history.InPlace:
				result.Violations = append(result.Violations, findMisplacedSaves(job, saves, e, whole)...)
			}
		}
		result.Checked += len(torn) + len(whole)
		abandoned += len(whole)
	}
	result.Unit = fmt.Sprintf("saves set aside, %d of them torn and %d abandoned", result.Checked-abandoned, abandoned)
	return result
}

// findMisplacedSaves describes the saves that an attempt did not find where they belong.
func findMisplacedSaves(job history.Job, saves []history.Event, inPlace history.Event, aside []int) (violations []string) {
	unmatched := map[string][]int{"in place": slices.Clone(inPlace.Listing), "set aside": slices.Clone(aside)}
	for _, save := range saves {
		place := "in place"
		if isRolledBack(job, save.Attempt, inPlace.Attempt, save.Step) {
			place = "set aside"
		}
		if i := slices.Index(unmatched[place], save.Step); i >= 0 {
			unmatched[place] = slices.Delete(unmatched[place], i, i+1) // A step can be abandoned more than once.
			continue
		}
		violations = append(violations, fmt.Sprintf("job %d: at %s, attempt %d did not find step %d of attempt %d %s",
			job.ID, clock(inPlace.Time), inPlace.Attempt, save.Step, save.Attempt, place))
	}
	return violations
}
