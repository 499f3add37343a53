package launch

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// moveNodes completes groups with the nodes of stopped ones. Each node changes places with a vacancy, and keeps its devices and its
// fencing token: it has no tasks, and the slot's former holder is still awaited.
func (m *Manager) moveNodes(a *apiv1.Attempt, c *logv1.ReplaceNodes) *logv1.Result {
	job, slots := m.State.Job(a.JobId), records.SlotsOf(a.Placement)
	stale := txn.Refused(txn.Refuse("PLACEMENT_STALE", txn.JobSubject(job.Id), "the command does not match the groups of job %d", job.Id))
	if records.GroupSizeOf(job) == 0 || c.Generation != a.Membership.GetGeneration() || len(c.Moving) != len(c.Leaving) || c.Joining != nil {
		return stale
	}
	indexes, isFree := records.IndexesOf(slots), m.idleNodesOfStoppedGroups(a)
	isOpen := records.SetOf(a.Membership.GetVacant())
	members := attempts.NextGeneration(a.Membership)
	var latest *apiv1.NodeChange
	for i, node := range c.Moving {
		from, to := indexes[node], indexes[c.Leaving[i]]
		if !isFree[node] || !isOpen[c.Leaving[i]] || slots[from].Share.Tasks != slots[to].Share.Tasks {
			return stale
		}
		isFree[node], isOpen[c.Leaving[i]] = false, false
		slots[from], slots[to] = slots[to], slots[from]
		name := m.State.Node(node).Spec.Name
		members.Changes, _ = m.withReplacement(members.Changes, to, name)
		latest = &apiv1.NodeChange{
			Cause: apiv1.NodeChange_CAUSE_MOVED, Node: name, Time: m.Now(), Slot: new(uint32(from)),
			Message: fmt.Sprintf("node %s left the stopped group %d to complete group %d", name, from/records.GroupSizeOf(job), to/records.GroupSizeOf(job)),
		}
		members.Changes = append(members.Changes, latest)[max(0, len(members.Changes)+1-attempts.MaxNodeChanges):]
	}
	next := state.CopyAttempt(a)
	next.Placement, next.Membership = records.PlacementOf(slots), members
	if refusal := gang.Check(m.View(), &logv1.Place{JobId: job.Id, Attempt: a.Number, Placement: next.Placement}, toleratingOwnNodes(m.View(), job, a)); refusal != nil {
		return txn.Refused(refusal)
	}
	m.Attempts.StoreMembers(next, latest)
	return &logv1.Result{Attempt: a.Number}
}

// idleNodesOfStoppedGroups returns the nodes without tasks of the groups that cannot run, except for the script's node.
func (m *Manager) idleNodesOfStoppedGroups(a *apiv1.Attempt) map[uint32]bool {
	idle := map[uint32]bool{}
	for index, group := range attempts.GroupsOf(m.View(), a) {
		for _, node := range group {
			idle[node] = !records.IsVacant(a, node) && !attempts.CanRun(a, index, group)
		}
	}
	for step := range m.State.LiveSteps(a.JobId, a.Number) {
		for _, node := range step.Unreported {
			idle[node] = false
		}
	}
	return idle
}
