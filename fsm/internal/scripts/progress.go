package scripts

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// MaxEarlierAttempts bounds the search for a training. It exceeds the restarts of a job that waits out an outage.
const MaxEarlierAttempts = 128

// HasTrained reports whether an attempt has shown a step, a heartbeat or a save.
func HasTrained(a *apiv1.Attempt) bool {
	return a.Progress != nil || a.HasSaved || a.TrainingEnd != nil || a.LocalCheckpoint.GetAttempt() == a.Number
}

// FindLastTrained returns the last attempt up to a that has trained; nil if none has.
func FindLastTrained(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	return FindLast(v, a, HasTrained)
}

// FindLast returns the last wanted attempt up to a; nil if there is none.
func FindLast(v *state.View, a *apiv1.Attempt, isWanted func(*apiv1.Attempt) bool) *apiv1.Attempt {
	for range MaxEarlierAttempts {
		if a == nil || isWanted(a) {
			return a
		}
		a = v.Attempt(a.JobId, a.Number-1)
	}
	return nil
}

// IsShort reports whether a training, which may be nil, has surely stopped before its total.
func IsShort(end *apiv1.TrainingEnd) bool { return end.GetStep() < end.GetTotalSteps() }

// SeemsWhole reports whether a training, which may be nil, is so near its total that the log's interval can hide the rest.
func SeemsWhole(end *apiv1.TrainingEnd) bool { return end.GetTotalSteps() > 0 && !IsShort(end) }

// IsWhole reports whether a training, which may be nil, has logged its last step. Some programs count from 0.
func IsWhole(end *apiv1.TrainingEnd) bool {
	isFromOlderAgent := end.GetLoggedStep() == 0
	return SeemsWhole(end) && (end.LoggedStep+1 >= end.TotalSteps || isFromOlderAgent)
}

// DescribeExit says that an attempt's script has exited with 0, and at which step if that is before the total.
func DescribeExit(a *apiv1.Attempt) string {
	if !IsShort(a.TrainingEnd) {
		return "the script exited with 0"
	}
	return fmt.Sprintf("the script exited with 0 at training step %d of %d", a.TrainingEnd.Step, a.TrainingEnd.TotalSteps)
}
