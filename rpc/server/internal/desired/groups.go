package desired

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// loadTime is for how long after its start a group may be reading its checkpoint.
const loadTime = 30 * time.Minute

func isVacant(a *apiv1.Attempt, node uint32) bool {
	return slices.Contains(a.Membership.GetVacant(), node)
}

// orderMembership completes the order of an attempt whose nodes have changed.
func orderMembership(view desiredView, d *nodev1.DesiredAttempt, a *apiv1.Attempt, number uint32, gang *gangFacts) {
	d.Generation = a.Membership.Generation
	for _, node := range a.Membership.Vacant {
		d.VacantSlots = append(d.VacantSlots, uint32(gang.spots[node].index))
	}
	if changes := a.Membership.Changes; len(changes) > 0 {
		last := changes[len(changes)-1]
		d.LastChange = &apiv1.NodeChange{Cause: last.Cause, Node: last.Node, Replacement: last.Replacement}
	}
	if joined := recovery.JoinedNode(a, number); joined != nil && d.TimeLimitS != 0 && d.TimeLimitS != fsm.Unlimited {
		d.JoinedAfterS = min(joined.AfterS, d.TimeLimitS-1)
		d.TimeLimitS -= d.JoinedAfterS
	}
	restartsGroup := slices.ContainsFunc(d.Steps, func(s *nodev1.DesiredStep) bool {
		return s.Step.Spec.GetGroup() != nil && s.Step.FinalState == apiv1.StepState_STEP_STATE_NODE_FAIL
	})
	if restartsGroup {
		d.KillGraceS = min(d.KillGraceS, view.Settings().GetRecoveryGraceS())
	}
}

// withoutGroupsResumePoints keeps retention from removing a checkpoint that a restarted group or replica may be loading, while the others save on.
func withoutGroupsResumePoints(view desiredView, d *nodev1.DesiredAttempt, prunable []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	for step := range view.AttemptSteps(d.Job.Id, d.Fence.Attempt) {
		if step.Resume != nil && !fsm.StepEnded(step.State) && view.StateTime().Sub(step.StartTime.AsTime()) < loadTime {
			prunable = slices.DeleteFunc(prunable, func(c *apiv1.Checkpoint) bool { return c.Path == step.Resume.Path })
		}
	}
	return prunable
}
