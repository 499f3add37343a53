package control

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// This file has the resizer's decisions for a job with replica groups, whose nodes are replaced while it runs.

func (j *runningJob) groupSize() int { return int(j.job.Spec.Recovery.GetGroupSize()) }

// findSlotsToFill returns the nodes that are to be replaced now: those of vacant slots, or else the drained and reported nodes of one group. The groups
// have the training's state only as long as one of them runs, so they move in turn.
func (j *runningJob) findSlotsToFill() (leaving []sched.NodeID) {
	for _, number := range j.attempt.Membership.GetVacant() {
		leaving = append(leaving, sched.NodeID(number))
	}
	if leaving = append(leaving, j.overdueDrains()...); len(leaving) > 0 || !j.hasSettled() {
		return leaving
	}
	nodes := shape.Nodes(j.attempt.Placement)
	for group := range slices.Chunk(nodes, j.groupSize()) {
		for _, number := range group {
			if number != nodes[0] && (j.view.Node(number).Drain || j.isReported(number)) {
				leaving = append(leaving, sched.NodeID(number))
			}
		}
		if len(leaving) > 0 {
			break
		}
	}
	return leaving
}

// hasSettled reports whether the group that was restarted last has had the time to catch up.
func (j *runningJob) hasSettled() bool {
	for _, c := range slices.Backward(j.attempt.Membership.GetChanges()) {
		if c.Replacement != "" {
			since := c.ReplaceTime
			if c.RestartTime != nil {
				since = c.RestartTime
			}
			return j.at.Sub(since.AsTime()) >= seconds(j.view.Settings().GetProgressAfterS())
		}
	}
	return true
}

// overdueDrains returns the nodes that must leave, with or without a replacement.
func (j *runningJob) overdueDrains() (nodes []sched.NodeID) {
	for _, d := range j.attempt.Membership.GetDrains() {
		if !j.at.Before(d.Time.AsTime()) && j.view.Node(d.Node).Drain {
			nodes = append(nodes, sched.NodeID(d.Node))
		}
	}
	return nodes
}

// replaceNodes returns nil if no replacement was found and no node must leave.
func (j *runningJob) replaceNodes(found sched.Extended) *logv1.Command {
	replace := &logv1.ReplaceNodes{
		JobId: j.job.Id, Fence: j.attempt.Fence, Generation: j.attempt.Membership.GetGeneration(),
		Joining: mirror.Placement(found.Nodes.Groups, found.Nodes.Epochs),
	}
	unreplaced := slices.DeleteFunc(j.overdueDrains(), func(id sched.NodeID) bool { return slices.Contains(found.Replaced, id) })
	for _, id := range slices.Concat(found.Replaced, unreplaced) {
		replace.Leaving = append(replace.Leaving, uint32(id))
	}
	if len(replace.Leaving) == 0 {
		return nil
	}
	return &logv1.Command{Op: &logv1.Command_ReplaceNodes{ReplaceNodes: replace}}
}

// vacatedNodes returns the nodes of vacant slots whose cleanup is confirmed.
func vacatedNodes(a *apiv1.Attempt) (nodes []sched.NodeID) {
	for _, number := range a.Membership.GetVacant() {
		if !slices.Contains(a.Unaccounted, number) {
			nodes = append(nodes, sched.NodeID(number))
		}
	}
	return nodes
}
