package protection

import (
	"cmp"
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// leastSpanMs is a little less than the minute between a node's reports. A log is read only every 2 s.
	leastSpanMs = 50_000
	// windowSpans must all be slow for a fall. An evaluation or a save lengthens only one, however long it takes.
	windowSpans = 15
	// warmUpSpans set no standard, because batches and sequences may begin small.
	warmUpSpans = 15
	// fallenPercent is the share of the usual rate at which it has fallen.
	fallenPercent = 75
	// shownSpans is the least number whose median hides one evaluation.
	shownSpans = 3
)

// MeasureRate takes into a job's memory that its running attempt has reached a step. It returns a warning if the rate
// has fallen for good, and takes the lower rate as the usual one from then on.
func MeasureRate(memory *apiv1.ProgressMemory, status *apiv1.JobStatus, step uint64, atMs int64) (warning string) {
	r := memory.Rate
	isSameAttempt := r.GetTimeMs() > status.StartTime.AsTime().UnixMilli()
	if step == 0 || isSameAttempt && (step == r.GetStep() || atMs-r.GetTimeMs() < leastSpanMs) {
		return ""
	}
	isOtherTraining := isSameAttempt && step < r.GetStep()
	if r == nil || isOtherTraining || r.Nodes != status.NumNodes {
		memory.Rate = &apiv1.StepRate{Step: step, TimeMs: atMs, Nodes: status.NumNodes}
		return ""
	}
	if isSameAttempt {
		warning = addSpan(r, max(1, uint64(atMs-r.TimeMs)*1000/(step-r.Step)))
	}
	r.Step, r.TimeMs = step, atMs
	return warning
}

func addSpan(r *apiv1.StepRate, stepUs uint64) (warning string) {
	r.StepUs = keepLast(append(r.StepUs, stepUs), windowSpans)
	r.Spans++
	if r.Spans < warmUpSpans+windowSpans {
		return ""
	}
	present := median(r.StepUs)
	r.UsualStepUs = min(present, cmp.Or(r.UsualStepUs, present))
	if fastest := slices.Min(r.StepUs); 100*r.UsualStepUs > fallenPercent*fastest {
		return ""
	}
	percent := 100 * r.UsualStepUs / present
	r.UsualStepUs = present
	return fmt.Sprintf("the step rate has fallen to %d%% of what it was, and stays low; "+
		"unless the program does more in a step now, look for a slow node or slow storage", percent)
}

// recentStepUs returns 0 if nothing has been measured. r may be nil.
func recentStepUs(r *apiv1.StepRate) uint64 {
	if len(r.GetStepUs()) == 0 {
		return 0
	}
	return median(keepLast(r.StepUs, shownSpans))
}

func keepLast(values []uint64, n int) []uint64 { return values[max(0, len(values)-n):] }

func median(values []uint64) uint64 { return slices.Sorted(slices.Values(values))[(len(values)-1)/2] }
