package silence

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file reads from an attempt's steps what its processes cannot show.

// stepMarginS is more than a step usually takes to start, or to exit after its last sign.
const stepMarginS = 60

// isSlowToStart reports whether the agents work for a step, as when they fetch its image. A loop of short steps always
// has one that has just been created.
func (m *Machine) isSlowToStart(step *apiv1.Step) bool {
	return step.State == apiv1.StepState_STEP_STATE_PREPARING && m.now-step.CreateTime.GetSeconds() > stepMarginS
}

// hasCompletedTraining reports whether the signs have begun and ended with a step that has succeeded. A training may be
// too short for its nodes to learn which processes train.
func (m *Machine) hasCompletedTraining(steps []*apiv1.Step) bool {
	first, last := m.Watch.FirstSignTime.GetSeconds(), m.Watch.LastSignTime.GetSeconds()
	mayStillTrain := func(step *apiv1.Step) bool { return step.EndTime == nil && step.StartTime.GetSeconds() <= last }
	spansSigns := func(step *apiv1.Step) bool {
		end := step.EndTime.GetSeconds()
		endsWithSigns := max(end-last, last-end) <= stepMarginS
		hasTrained := step.Progress != nil && step.StartTime.GetSeconds() <= first
		return step.State == apiv1.StepState_STEP_STATE_COMPLETED && hasTrained && endsWithSigns
	}
	return slices.ContainsFunc(steps, spansSigns) && !slices.ContainsFunc(steps, mayStillTrain)
}

// hasLostTask reports whether a step runs on after one of its tasks has failed.
func hasLostTask(step *apiv1.Step) bool { return step.EndTime == nil && step.FirstFailure != nil }
