package control

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/rolestate"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// This file has the resizer's decisions for a job with roles.

// roleNeeds is what the roles of a running job need of the leader.
type roleNeeds struct {
	// isReviewDue is set if time or a drain has made something due.
	isReviewDue bool
	// growth asks for the nodes of new replicas of grownRole; nil if no role lacks any.
	growth    *sched.Growth
	grownRole int
}

// lookAtRoles reports whether the job's nodes change while it runs. Otherwise the whole job is about to move.
func (j *runningJob) lookAtRoles(leavesDrained bool) (changesInPlace bool) {
	all, now := rolestate.All(j.view, j.attempt), timestamppb.New(j.at)
	j.roles.isReviewDue = slices.ContainsFunc(all, func(r *rolestate.Role) bool { return !r.Plan(now).IsEmpty() }) ||
		j.job.Status.ServicesReady != rolestate.AreServicesReady(all)
	needsJobRestart := func(r *apiv1.ReportedNode) bool {
		return slices.ContainsFunc(all, func(role *rolestate.Role) bool { return slices.Contains(role.Nodes(), r.Node) }) &&
			!slices.Contains(j.attempt.Membership.Vacant, r.Node) && !rolestate.MayMove(j.view, j.attempt, r.Node)
	}
	if leavesDrained || slices.ContainsFunc(j.attempt.Membership.GetReported(), needsJobRestart) {
		return false
	}
	for _, node := range j.attempt.Membership.GetVacant() {
		j.leaving = append(j.leaving, sched.NodeID(node))
	}
	j.leaving, j.replacesInPlace = append(j.leaving, j.overdueDrains()...), true
	for _, r := range all {
		if missing, isForDrain := r.CountMissing(); missing > 0 && (j.roles.growth == nil || isForDrain && !j.roles.growth.IsUrgent) {
			j.roles.growth = &sched.Growth{Component: r.Component, Groups: missing, GroupSize: r.Size(), IsUrgent: isForDrain}
			j.roles.grownRole = r.Index
		}
	}
	return true
}

// commandForRoles returns nil if no review is due, and no role gets a new replica.
func (j *runningJob) commandForRoles(found sched.Extended) *logv1.Command {
	switch {
	case j.roles.isReviewDue:
		return &logv1.Command{Op: &logv1.Command_ReviewRoles{ReviewRoles: &logv1.ReviewRoles{JobId: j.job.Id, Fence: j.attempt.Fence}}}
	case found.IsGrowth:
		return &logv1.Command{Op: &logv1.Command_ReplaceNodes{ReplaceNodes: &logv1.ReplaceNodes{
			JobId: j.job.Id, Fence: j.attempt.Fence, Generation: j.attempt.Membership.GetGeneration(),
			Joining: mirror.Placement(found.Nodes.Groups, found.Nodes.Epochs), GrownRole: new(uint32(j.roles.grownRole)),
		}}}
	default:
		return nil
	}
}
