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

// hasOnlyServersLeft reports whether everything that has shown a training has finished. A server computes while the steps
// come, so its processes look like trainers, but its own output has no steps. The nodes tell that from level.OwnEvidence on.
func (m *Machine) hasOnlyServersLeft(steps []*apiv1.Step) bool {
	work, first, last := m.Watch.Work, m.Watch.FirstSignTime.GetSeconds(), m.Watch.LastSignTime.GetSeconds()
	var hasFirstSign, hasLastSign bool
	for _, step := range steps {
		if !slices.Contains(work.GetTrainingSteps(), step.Id) {
			continue
		}
		mayHaveLastSign := step.EndTime == nil || step.EndTime.Seconds+stepMarginS >= last
		if mayHaveLastSign && step.State != apiv1.StepState_STEP_STATE_COMPLETED {
			return false
		}
		// If the signs began earlier, these steps may only be evaluations of a training that prints nothing.
		hasFirstSign = hasFirstSign || step.StartTime.GetSeconds() <= first
		hasLastSign = hasLastSign || mayHaveLastSign
	}
	return hasFirstSign && hasLastSign || work.GetHasFinishedScriptTraining()
}

// hasLostTask reports whether a step runs on after one of its tasks has failed.
func hasLostTask(step *apiv1.Step) bool { return step.EndTime == nil && step.FirstFailure != nil }
