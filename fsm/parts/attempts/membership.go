package attempts

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A node that leaves a running attempt becomes one of its leftovers: it is told to end everything, and keeps its devices until its
// cleanup is confirmed.

// MaxNodeChanges bounds the history in an attempt, which is rewritten with each of its changes.
const MaxNodeChanges = 100

// FailNode draws the consequence of a node's failure for a live attempt: it ends, unless its job has chosen to outlive the node.
// It returns the attempt as it is then.
func (m *Manager) FailNode(a *apiv1.Attempt, e outcome.Ending) *apiv1.Attempt {
	change := &apiv1.NodeChange{Cause: records.CauseFailed, FaultTime: outcome.FaultTime(a, outcome.Ending{Failed: e.Failed, At: m.Now()}), Message: e.Message}
	if m.replacesFailedNode(a, e.FaultNode) {
		m.Blame.RecordHardwareFault(e.FaultNode, a.JobId, e.Message)
		return m.Vacate(a, e.FaultNode, change)
	}
	if m.State.Level() < level.Resizing || !m.GoesOnWithout(a, e.FaultNode) {
		m.Finish(a, e)
		return m.State.Attempt(a.JobId, a.Number)
	}
	m.Blame.RecordHardwareFault(e.FaultNode, a.JobId, e.Message)
	m.loseTasks(a, e.FaultNode, e.Message)
	m.abandonSteps(a, e.FaultNode)
	if a = m.State.Attempt(a.JobId, a.Number); a.State != records.AttemptRunning { // Those were the last tasks of its first step.
		return a
	}
	return m.DropNodes(a, []uint32{e.FaultNode}, change)
}

// DropNodes makes a running attempt smaller, and returns it. The caller ends the steps on those nodes.
func (m *Manager) DropNodes(a *apiv1.Attempt, nodes []uint32, change *apiv1.NodeChange) *apiv1.Attempt {
	leaves := records.SetOf(nodes)
	change.Released = TotalsOf(records.PlacementOf(slices.DeleteFunc(records.SlotsOf(a.Placement), func(s records.Slot) bool { return !leaves[s.Node] })))
	next := m.withLeftovers(a, nodes, change)
	next.Membership.Vacant = slices.DeleteFunc(slices.Clone(next.Membership.Vacant), func(n uint32) bool { return leaves[n] })
	next.Membership.Drains = slices.DeleteFunc(slices.Clone(next.Membership.Drains), func(d *apiv1.DrainDeadline) bool { return leaves[d.Node] })
	rest := records.PlacementOf(slices.DeleteFunc(records.SlotsOf(a.Placement), func(s records.Slot) bool { return leaves[s.Node] }))
	if a.Roles != nil { // Otherwise only the last slots can have been vacated.
		MoveSlots(next, rest)
	}
	next.Placement = rest
	return m.StoreMembers(next, change)
}

// ReleaseNodes takes nodes out of a running attempt. As in Slurm, the steps there end, except the other tasks of one with --no-kill.
func (m *Manager) ReleaseNodes(a *apiv1.Attempt, leaving []uint32, message string) {
	leaves := records.SetOf(leaving)
	for _, step := range slices.Collect(m.State.LiveSteps(a.JobId, a.Number)) {
		survives := step.Spec.NoKill && step.State == apiv1.StepState_STEP_STATE_RUNNING
		if !survives && slices.ContainsFunc(step.Unreported, func(n uint32) bool { return leaves[n] }) {
			m.OrderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, message)
		}
	}
	m.DropNodes(a, leaving, &apiv1.NodeChange{Cause: apiv1.NodeChange_CAUSE_RELEASED, Message: message})
}

// withLeftovers returns a copy of a running attempt in which some nodes are leftovers, and which is charged up to now.
func (m *Manager) withLeftovers(a *apiv1.Attempt, nodes []uint32, change *apiv1.NodeChange) *apiv1.Attempt {
	next := state.CopyAttempt(m.Devices.ChargeUse(a, m.Now(), false))
	next.Leftovers = slices.Clone(a.Leftovers)
	leaves, unaccounted := records.SetOf(nodes), records.SetOf(a.Unaccounted)
	hasRoles := len(m.State.Job(a.JobId).Spec.Roles) > 0
	for _, s := range records.SlotsOf(a.Placement) {
		if leaves[s.Node] && hasRoles {
			change.Component = new(s.Share.Component)
		}
		if leaves[s.Node] && unaccounted[s.Node] && !records.IsVacant(a, s.Node) {
			next.Leftovers = append(next.Leftovers, &apiv1.Leftover{
				Node: s.Node, Placement: FenceOn(a, s.Node).Placement, Epoch: s.Epoch, Started: true,
				CpuMask: s.Share.CpuMask, GpuMask: s.Share.GpuMask, MemoryMb: s.Share.MemoryMb, Gres: s.Share.Gres,
			})
		}
	}
	change.Node, change.Time = m.FoldNames(nodes), m.Now()
	next.Membership = NextGeneration(a.Membership)
	changes := append(slices.Clone(next.Membership.Changes), change)
	next.Membership.Changes = changes[max(0, len(changes)-MaxNodeChanges):]
	return next
}

// NextGeneration returns a copy of a membership, which may be nil, for a change of its nodes.
func NextGeneration(old *apiv1.NodeMembership) *apiv1.NodeMembership {
	members := store.CopyMembership(old)
	members.Generation++
	return members
}

// afterCleanupOf returns the membership of an attempt in which a node has confirmed its cleanup.
func afterCleanupOf(old *apiv1.NodeMembership, node uint32) *apiv1.NodeMembership {
	if len(old.GetJoined())+len(old.GetReported()) == 0 {
		return old
	}
	members := store.CopyMembership(old)
	members.Joined = slices.DeleteFunc(slices.Clone(old.Joined), func(j *apiv1.JoinedNode) bool { return j.Node == node })
	members.Reported = slices.DeleteFunc(slices.Clone(old.Reported), func(r *apiv1.ReportedNode) bool { return r.Node == node })
	return members
}

// StoreMembers stores an attempt whose nodes have changed, and shows them in its job.
func (m *Manager) StoreMembers(a *apiv1.Attempt, change *apiv1.NodeChange) *apiv1.Attempt {
	a.Revision = m.Revision
	m.State.PutAttempt(a)
	m.TouchAttempt(a)
	m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
		m.ShowPlacement(s, a.Placement)
		s.NodeChange = change
	})
	return a
}

// ShowPlacement sets a job's node list and totals.
func (m *Manager) ShowPlacement(s *apiv1.JobStatus, p *apiv1.Placement) {
	s.NodeList, s.NumTasks = m.FoldNames(records.NodesOf(p)), uint32(shape.Tasks(p))
	total := TotalsOf(p)
	s.NumNodes, s.NumCpus, s.NumGpus, s.MemoryMb, s.NodeChange = total.Nodes, total.Cpus, total.Gpus, total.MemoryMb, nil
	s.Price = nil
	settings, partition := m.State.Settings(), m.State.Partition(s.Partition)
	if m.State.Level() >= level.SiteRules && priority.SitePrices(settings, partition) != nil {
		s.Price = new(priority.PriceIn(settings, partition, tally.UseOf(&apiv1.Attempt{Placement: p})))
	}
}

// TotalsOf adds up the resources of a placement.
func TotalsOf(p *apiv1.Placement) *apiv1.ReleasedResources {
	total := &apiv1.ReleasedResources{}
	for _, g := range p.Groups {
		count := uint32(len(g.Nodes))
		total.Nodes += count
		total.Cpus += count * uint32(shape.Count(g.CpuMask))
		total.Gpus += count * uint32(shape.Count(g.GpuMask))
		total.MemoryMb += uint64(count) * g.MemoryMb
	}
	return total
}

// loseTasks ends the steps that have tasks on a node as NODE_FAIL. A step with --no-kill keeps its other tasks.
func (m *Manager) loseTasks(a *apiv1.Attempt, node uint32, message string) {
	for _, step := range slices.Collect(m.State.LiveSteps(a.JobId, a.Number)) {
		if !slices.Contains(step.Unreported, node) {
			continue
		}
		next := state.CopyStep(step)
		next.Revision = m.Revision
		var lost []*apiv1.TaskExit
		for _, rank := range shape.Ranks(step, node) {
			lost = append(lost, &apiv1.TaskExit{FirstRank: rank, Count: 1, Signal: records.SIGKILL, EndedBySupervisor: true})
		}
		if step.StartTime != nil {
			next.Exits = MergeExits(step.Exits, lost)
		}
		if records.IsGroupStep(step) && step.FinalState == apiv1.StepState_STEP_STATE_FAILED { // The node's peers notice its failure first.
			next.FinalState = records.StepNodeFail
		}
		next.FinalState, next.EndSentence = cmp.Or(next.FinalState, records.StepNodeFail), cmp.Or(next.EndSentence, message)
		if records.IsGroupStep(step) && next.FinalState == records.StepNodeFail {
			next.EndSentence = message
		}
		m.State.PutStep(next)
		if !next.Ending && (!step.Spec.NoKill || step.State == apiv1.StepState_STEP_STATE_PREPARING) {
			m.OrderStepEnd(next, records.StepNodeFail, message)
		}
	}
	if m.State.Level() >= level.InfrastructureFaults {
		m.RecordInfrastructureFault(m.State.Attempt(a.JobId, a.Number), &apiv1.InfrastructureFault{Kind: faultTasksLost, Message: message})
		m.TouchPlacement(a.Placement) // The other nodes stop watching the network to this one.
	}
}

// LoseFrom takes in that nothing is left of a live attempt on a node. That ends the attempt, unless its job goes on without lost nodes: then only
// the tasks there have ended, with the state NODE_FAIL for the steps that had them. The caller accounts for the node.
func (m *Manager) LoseFrom(a *apiv1.Attempt, n *apiv1.Node, message string) *apiv1.Attempt {
	if m.State.Level() >= level.Resizing || !m.GoesOnWithout(a, n.Number) {
		return m.FailNode(a, outcome.Ending{Class: records.ClassHardware, Message: message, FaultNode: n.Number})
	}
	m.loseTasks(a, n.Number, message)
	return m.State.Attempt(a.JobId, a.Number)
}

// GoesOnWithout reports whether an attempt goes on when it loses a node: its user asked for that, it runs, its script runs elsewhere, and another node
// is left.
func (m *Manager) GoesOnWithout(a *apiv1.Attempt, node uint32) bool {
	job := m.State.Job(a.JobId)
	if !job.Spec.NoKill || a.State != records.AttemptRunning {
		return false
	}
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && a.Placement.Groups[0].Nodes[0] == node {
		return false
	}
	left := records.SetOf(a.Unaccounted)
	return slices.ContainsFunc(records.NodesOf(a.Placement), func(n uint32) bool { return n != node && left[n] })
}
