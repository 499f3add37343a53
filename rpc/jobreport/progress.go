package jobreport

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/losses"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Progress describes the phase, step and loss of an attempt; empty if it is not watched and has reported nothing.
func Progress(attempt *apiv1.Attempt, now time.Time) string {
	watch, isRunning := attempt.Watch, attempt.EndTime == nil
	step, last := attempt.Progress.GetStep(), attempt.Progress.GetLastTime()
	var parts []string
	if watch != nil {
		step, last = watch.Step, watch.LastSignTime
	}
	if watch != nil && isRunning {
		parts = append(parts, notation.EnumWord(watch.Phase))
	}
	if reached := describeStep(step, attempt); reached != "" {
		parts = append(parts, reached)
	}
	switch startup := time.Duration(watch.GetMemory().GetStartupS()) * time.Second; {
	case last != nil && isRunning:
		parts = append(parts, fmt.Sprintf("last reported %v ago", max(0, now.Sub(last.AsTime())).Round(time.Second)))
	case last != nil || watch == nil:
	case !isRunning:
		parts = append(parts, "no progress recognised")
	case startup > 0:
		parts = append(parts, fmt.Sprintf("no progress yet; earlier starts took up to %v", startup))
	default:
		parts = append(parts, "no progress recognised yet (steps in the output, saves in --checkpoint-dir, or heartbeats)")
	}
	return strings.Join(parts, "; ")
}

func describeStep(step uint64, attempt *apiv1.Attempt) string {
	var parts []string
	if step > 0 {
		parts = append(parts, fmt.Sprint("step ", step))
	}
	for _, sample := range slices.Backward(attempt.Samples) {
		if sample.LossMicros != nil {
			loss := fmt.Sprintf("loss %.6g", losses.Value(sample.GetLossMicros(), sample.LossFemtos))
			// A save may have told a later step than the last report. A counter within an epoch is not comparable.
			if hasGlobalStep := attempt.FirstTrainingStep > 0 && sample.Step > 0; hasGlobalStep && sample.Step < step {
				loss += fmt.Sprint(" at step ", sample.Step)
			}
			parts = append(parts, loss)
			break
		}
	}
	return strings.Join(parts, ", ")
}
