package control

import (
	"math"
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
	for _, g := range j.findIdleGroups() {
		for _, number := range g.vacant {
			if !g.isStopped {
				leaving = append(leaving, sched.NodeID(number))
			}
		}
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
	if len(replace.Leaving) == 0 && j.groupSize() > 0 {
		replace.Leaving, replace.Moving = j.findMoves()
	}
	if len(replace.Leaving) == 0 {
		return nil
	}
	return &logv1.Command{Op: &logv1.Command_ReplaceNodes{ReplaceNodes: replace}}
}

// idleGroup is a replica group that cannot run.
type idleGroup struct {
	// vacant are the nodes that have left its slots, and present the others.
	vacant, present []uint32
	// isStopped is set if it is not restarted even with all its nodes.
	isStopped bool
}

// findIdleGroups returns those groups, the easiest to complete first and the stopped ones last.
func (j *runningJob) findIdleGroups() (idle []idleGroup) {
	if len(j.attempt.Membership.GetVacant()) == 0 {
		return nil
	}
	for index, nodes := range slices.Collect(slices.Chunk(shape.Nodes(j.attempt.Placement), j.groupSize())) {
		g := idleGroup{isStopped: slices.ContainsFunc(j.attempt.StoppedGroups, func(s *apiv1.StoppedGroup) bool { return int(s.Index) == index })}
		for _, number := range nodes {
			if slices.Contains(j.attempt.Membership.Vacant, number) {
				g.vacant = append(g.vacant, number)
			} else {
				g.present = append(g.present, number)
			}
		}
		if g.isStopped || len(g.vacant) > 0 {
			idle = append(idle, g)
		}
	}
	slices.SortStableFunc(idle, func(a, b idleGroup) int { return a.difficulty() - b.difficulty() })
	return idle
}

func (g idleGroup) difficulty() int {
	if g.isStopped {
		return math.MaxInt32
	}
	return len(g.vacant)
}

// findMoves completes one group with nodes of the groups that are furthest from running. It returns nothing if they have too few.
func (j *runningJob) findMoves() (vacant, moving []uint32) {
	idle := j.findIdleGroups()
	if len(idle) < 2 || idle[0].isStopped || len(j.attempt.UndiagnosedSteps) > 0 {
		return nil, nil
	}
	isBusy := map[uint32]bool{}
	for step := range j.view.LiveSteps(j.job.Id, j.attempt.Number) {
		for _, number := range step.Unreported {
			isBusy[number] = true
		}
	}
	var donors []uint32
	for _, g := range slices.Backward(idle[1:]) {
		donors = append(donors, g.present...)
	}
	for _, slot := range idle[0].vacant {
		i := slices.IndexFunc(donors, func(number uint32) bool { return !isBusy[number] && j.mayMove(j.view.Node(number), j.view.Node(slot)) })
		if i < 0 {
			return nil, nil
		}
		moving, isBusy[donors[i]] = append(moving, donors[i]), true
	}
	return idle[0].vacant, moving
}

// mayMove reports whether a node can take the place of a lost one.
func (j *runningJob) mayMove(n, lost *apiv1.Node) bool {
	isSound := n.State == apiv1.NodeState_NODE_STATE_UP && !n.Suspect && !n.Drain && !j.isReported(n.Number)
	keepsSegments := j.job.Spec.Resources.GetSegment() == 0 || j.view.Place(n.Spec).Block == j.view.Place(lost.Spec).Block
	return isSound && keepsSegments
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
