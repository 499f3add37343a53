package attempts

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FenceOn returns the fencing token under which a node takes part in an attempt. A node that has joined it later has one of its own.
func FenceOn(a *apiv1.Attempt, node uint32) *apiv1.Fence {
	if joined := recovery.JoinedNode(a, node); joined != nil {
		return &apiv1.Fence{Incarnation: a.Fence.Incarnation, Attempt: a.Number, Placement: joined.Placement}
	}
	return a.GetFence()
}

// AwaitsFormerHolder reports whether a step has a node whose slot may still have tasks on another node.
func AwaitsFormerHolder(a *apiv1.Attempt, step *apiv1.Step) bool {
	var nodes []uint32
	for _, l := range a.Leftovers {
		if l.Slot == nil {
			continue
		}
		if nodes == nil {
			nodes = records.NodesOf(a.Placement)
		}
		if int(*l.Slot) < len(nodes) && slices.Contains(step.Unreported, nodes[*l.Slot]) {
			return true
		}
	}
	return false
}

// MayVacate reports whether an attempt goes on while one of its nodes is replaced. The first node runs the script, and some other
// group must be whole.
func (m *Manager) MayVacate(a *apiv1.Attempt, node uint32) bool {
	if len(m.State.Job(a.JobId).Spec.Roles) > 0 {
		return rolestate.MayVacate(m.View(), a, node)
	}
	size := records.GroupSizeOf(m.State.Job(a.JobId))
	if size == 0 || a.State != records.AttemptRunning {
		return false
	}
	_, index := records.HeldOn(a, node)
	if index <= 0 {
		return false
	}
	for other, group := range GroupsOf(m.View(), a) {
		if other != index/size && CanRun(a, other, group) {
			return true
		}
	}
	return false
}

// MayMove is MayVacate for a node that still works. A role that trains gets a notice instead, and so the time to save.
func (m *Manager) MayMove(a *apiv1.Attempt, node uint32) bool {
	if len(m.State.Job(a.JobId).Spec.Roles) > 0 {
		return rolestate.MayMove(m.View(), a, node)
	}
	return m.MayVacate(a, node)
}

// MoveSlots gives a copy of an attempt a placement with more or fewer slots. What refers to a slot by its position follows it.
func MoveSlots(next *apiv1.Attempt, placement *apiv1.Placement) {
	before, after := records.NodesOf(next.Placement), records.IndexesOf(records.SlotsOf(placement))
	moved := func(slot *uint32) *uint32 {
		if slot == nil || int(*slot) >= len(before) {
			return nil
		}
		if index, stays := after[before[*slot]]; stays {
			return new(uint32(index))
		}
		return nil
	}
	next.Placement, next.Leftovers, next.Membership.Changes = placement, slices.Clone(next.Leftovers), slices.Clone(next.Membership.Changes)
	for i, l := range next.Leftovers {
		next.Leftovers[i] = proto.CloneOf(l)
		next.Leftovers[i].Slot = moved(l.Slot)
	}
	for i, c := range next.Membership.Changes {
		if c.Slot != nil {
			next.Membership.Changes[i] = proto.CloneOf(c)
			next.Membership.Changes[i].Slot = moved(c.Slot)
		}
	}
}

// replacesFailedNode is MayVacate within the job's budget for hardware failures.
func (m *Manager) replacesFailedNode(a *apiv1.Attempt, node uint32) bool {
	job := m.State.Job(a.JobId)
	return m.MayVacate(a, node) && recovery.MayReplace(job.Spec, job.Status, m.State.Settings())
}

// Vacate takes a node out of its slot, ends the steps that it has, and returns the attempt.
func (m *Manager) Vacate(a *apiv1.Attempt, node uint32, change *apiv1.NodeChange) *apiv1.Attempt {
	_, index := records.HeldOn(a, node)
	m.Diagnoser.NoteGroupLoss(a, node, change)
	m.loseTasks(a, node, change.Message)
	m.abandonSteps(a, node)
	change.Slot = new(uint32(index))
	next := m.withLeftovers(m.State.Attempt(a.JobId, a.Number), []uint32{node}, change)
	next.Leftovers[len(next.Leftovers)-1].Slot = change.Slot
	next.Membership.Vacant = append(slices.Clone(next.Membership.Vacant), node)
	next.Membership.Drains = notices.WithoutDrainOf(next.Membership.Drains, node)
	if change.Cause == records.CauseFailed {
		m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) { s.Replacements++ })
	}
	return m.StoreMembers(next, change)
}

// GroupsOf returns the nodes of each replica group.
func GroupsOf(v *state.View, a *apiv1.Attempt) [][]uint32 {
	return slices.Collect(slices.Chunk(records.NodesOf(a.Placement), records.GroupSizeOf(v.Job(a.JobId))))
}

// CanRun reports whether a group has all its nodes, and was not given up.
func CanRun(a *apiv1.Attempt, index int, nodes []uint32) bool {
	isStopped := slices.ContainsFunc(a.StoppedGroups, func(g *apiv1.StoppedGroup) bool { return int(g.Index) == index })
	return !isStopped && !slices.ContainsFunc(nodes, func(node uint32) bool { return records.IsVacant(a, node) })
}

// WithoutStoppedGroup returns a copy of a list without one group.
func WithoutStoppedGroup(groups []*apiv1.StoppedGroup, index uint32) []*apiv1.StoppedGroup {
	return slices.DeleteFunc(slices.Clone(groups), func(g *apiv1.StoppedGroup) bool { return g.Index == index })
}
