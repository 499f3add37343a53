package simulated

import (
	"slices"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// attemptID names an attempt of a job.
type attemptID struct{ job, attempt uint32 }

// work is what a node pretends to run. It is replaced, never changed.
type work struct {
	actual  []*nodev1.ActualAttempt
	running []attemptID
	// selfFences is set if an attempt ends at the fencing deadline. Each counts as having a step on the node, as under srun.
	selfFences bool
}

// followOrders returns the work of a node that has done all that it was told. Cleanup of an ended attempt is never confirmed.
func followOrders(desired []*nodev1.DesiredAttempt, taskAddress string) work {
	var w work
	for _, order := range desired {
		if order.GetWant() == nodev1.WorkState_WORK_STATE_ENDED {
			continue
		}
		attempt := &nodev1.ActualAttempt{JobId: order.GetJob().GetId(), Fence: order.GetFence(), State: order.GetWant(), Address: taskAddress}
		for _, step := range order.GetSteps() {
			attempt.Steps = append(attempt.Steps, &nodev1.ActualStep{StepId: step.GetStep().GetId(), State: step.GetWant()})
		}
		w.selfFences = w.selfFences || order.GetStopsItself()
		w.actual = append(w.actual, attempt)
		if order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING {
			w.running = append(w.running, attemptID{attempt.JobId, attempt.Fence.GetAttempt()})
		}
	}
	return w
}

// countEnded counts the running attempts that do not run in next.
func (w work) countEnded(next work) int {
	ended := 0
	for _, id := range w.running {
		if !slices.Contains(next.running, id) {
			ended++
		}
	}
	return ended
}
