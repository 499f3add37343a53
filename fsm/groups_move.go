package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// moveNodes completes groups with the nodes of stopped ones. Each node changes places with a vacancy, and keeps its devices and its
// fencing token: it has no tasks, and the slot's former holder is still awaited.
func (m *Machine) moveNodes(a *apiv1.Attempt, c *logv1.ReplaceNodes) *logv1.Result {
	job, slots := m.s.Job(a.JobId), slotsOf(a.Placement)
	stale := txn.Refused(txn.Refuse("PLACEMENT_STALE", txn.JobSubject(job.Id), "the command does not match the groups of job %d", job.Id))
	if groupSizeOf(job) == 0 || c.Generation != a.Membership.GetGeneration() || len(c.Moving) != len(c.Leaving) || c.Joining != nil {
		return stale
	}
	indexes, isFree := indexesOf(slots), m.idleNodesOfStoppedGroups(a)
	isOpen := setOf(a.Membership.GetVacant())
	members := nextGeneration(a.Membership)
	var latest *apiv1.NodeChange
	for i, node := range c.Moving {
		from, to := indexes[node], indexes[c.Leaving[i]]
		if !isFree[node] || !isOpen[c.Leaving[i]] || slots[from].share.Tasks != slots[to].share.Tasks {
			return stale
		}
		isFree[node], isOpen[c.Leaving[i]] = false, false
		slots[from], slots[to] = slots[to], slots[from]
		name := m.s.Node(node).Spec.Name
		members.Changes, _ = m.withReplacement(members.Changes, to, name)
		latest = &apiv1.NodeChange{
			Cause: apiv1.NodeChange_CAUSE_MOVED, Node: name, Time: m.now(), Slot: new(uint32(from)),
			Message: fmt.Sprintf("node %s left the stopped group %d to complete group %d", name, from/groupSizeOf(job), to/groupSizeOf(job)),
		}
		members.Changes = append(members.Changes, latest)[max(0, len(members.Changes)+1-maxNodeChanges):]
	}
	next := state.CopyAttempt(a)
	next.Placement, next.Membership = placementOf(slots), members
	if refusal := gang.Check(&m.s.View, &logv1.Place{JobId: job.Id, Attempt: a.Number, Placement: next.Placement}, toleratingOwnNodes(&m.s.View, job, a)); refusal != nil {
		return txn.Refused(refusal)
	}
	m.storeMembers(next, latest)
	return &logv1.Result{Attempt: a.Number}
}

// idleNodesOfStoppedGroups returns the nodes without tasks of the groups that cannot run, except for the script's node.
func (m *Machine) idleNodesOfStoppedGroups(a *apiv1.Attempt) map[uint32]bool {
	idle := map[uint32]bool{}
	for index, group := range groupsOf(&m.s.View, a) {
		for _, node := range group {
			idle[node] = !isVacant(a, node) && !canRun(a, index, group)
		}
	}
	for step := range m.s.LiveSteps(a.JobId, a.Number) {
		for _, node := range step.Unreported {
			idle[node] = false
		}
	}
	return idle
}

// groupsOf returns the nodes of each replica group.
func groupsOf(v *View, a *apiv1.Attempt) [][]uint32 {
	return slices.Collect(slices.Chunk(records.NodesOf(a.Placement), groupSizeOf(v.Job(a.JobId))))
}

// canRun reports whether a group has all its nodes, and was not given up.
func canRun(a *apiv1.Attempt, index int, nodes []uint32) bool {
	isStopped := slices.ContainsFunc(a.StoppedGroups, func(g *apiv1.StoppedGroup) bool { return int(g.Index) == index })
	return !isStopped && !slices.ContainsFunc(nodes, func(node uint32) bool { return isVacant(a, node) })
}
