package jobsteps

import (
	"cmp"
	"maps"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// maxSteps is about what a person reads in one table. An attempt may have 40,000.
const maxSteps = 50

// Bound keeps the last steps of one attempt, and the first failed step of every attempt. Attempt 0 is the latest that has a step.
// The answer takes over record.
func Bound(record *apiv1.GetJobResponse, attempt uint32) *queryv1.GetJobDetailResponse {
	attempt = cmp.Or(attempt, latestAttempt(record.Steps), record.Job.Status.Attempt)
	failed := firstFailedSteps(record)
	steps := slices.DeleteFunc(record.Steps, func(step *apiv1.Step) bool { return step.Attempt != attempt })
	record.Steps = steps[max(len(steps)-maxSteps, 0):]
	return &queryv1.GetJobDetailResponse{Record: record, StepsAttempt: attempt, TotalSteps: uint32(len(steps)), FirstFailedSteps: failed}
}

func latestAttempt(steps []*apiv1.Step) uint32 {
	var latest uint32
	for _, step := range steps {
		latest = max(latest, step.Attempt)
	}
	return latest
}

func firstFailedSteps(record *apiv1.GetJobResponse) []*apiv1.Step {
	attempts := map[uint32]*apiv1.Attempt{}
	for _, attempt := range record.Attempts {
		attempts[attempt.Number] = attempt
	}
	byAttempt := map[uint32]*apiv1.Step{}
	for _, step := range record.Steps {
		if step.FirstFailure == nil || jobreport.IsOutlivedError(step, attempts[step.Attempt]) {
			continue
		}
		first := byAttempt[step.Attempt]
		if first == nil || step.FirstFailure.Time.AsTime().Before(first.FirstFailure.Time.AsTime()) {
			byAttempt[step.Attempt] = step
		}
	}
	return slices.SortedFunc(maps.Values(byAttempt), func(a, b *apiv1.Step) int { return cmp.Compare(a.Attempt, b.Attempt) })
}
