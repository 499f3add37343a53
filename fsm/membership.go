package fsm

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// A node that leaves a running attempt becomes one of its leftovers: it is told to end everything, and keeps its devices until its
// cleanup is confirmed.

const (
	// maxNodeChanges bounds the history in an attempt, which is rewritten with each of its changes.
	maxNodeChanges = 100

	causeReleased = apiv1.NodeChange_CAUSE_RELEASED
	causeFailed   = apiv1.NodeChange_CAUSE_FAILED
)

// failNode draws the consequence of a node's failure for a live attempt: it ends, unless its job has chosen to outlive the node.
// It returns the attempt as it is then.
func (m *Machine) failNode(a *apiv1.Attempt, e ending) *apiv1.Attempt {
	change := &apiv1.NodeChange{Cause: causeFailed, FaultTime: faultTime(a, ending{failed: e.failed, at: m.now()}), Message: e.sentence}
	if m.replacesFailedNode(a, e.fault) {
		m.recordHardwareFault(e.fault, a.JobId, e.sentence)
		return m.vacate(a, e.fault, change)
	}
	if m.s.Level() < level.Resizing || !m.goesOnWithout(a, e.fault) {
		m.finishAttempt(a, e)
		return m.s.Attempt(a.JobId, a.Number)
	}
	m.recordHardwareFault(e.fault, a.JobId, e.sentence)
	m.loseTasks(a, e.fault, e.sentence)
	m.abandonSteps(a, e.fault)
	if a = m.s.Attempt(a.JobId, a.Number); a.State != attemptRunning { // Those were the last tasks of its first step.
		return a
	}
	return m.dropNodes(a, []uint32{e.fault}, change)
}

// dropNodes makes a running attempt smaller, and returns it. The caller ends the steps on those nodes.
func (m *Machine) dropNodes(a *apiv1.Attempt, nodes []uint32, change *apiv1.NodeChange) *apiv1.Attempt {
	leaves := setOf(nodes)
	change.Released = totalsOf(placementOf(slices.DeleteFunc(slotsOf(a.Placement), func(s slot) bool { return !leaves[s.node] })))
	next := m.withLeftovers(a, nodes, change)
	next.Membership.Vacant = slices.DeleteFunc(slices.Clone(next.Membership.Vacant), func(n uint32) bool { return leaves[n] })
	next.Membership.Drains = slices.DeleteFunc(slices.Clone(next.Membership.Drains), func(d *apiv1.DrainDeadline) bool { return leaves[d.Node] })
	next.Placement = placementOf(slices.DeleteFunc(slotsOf(a.Placement), func(s slot) bool { return leaves[s.node] }))
	return m.storeMembers(next, change)
}

// withLeftovers returns a copy of a running attempt in which some nodes are leftovers, and which is charged up to now.
func (m *Machine) withLeftovers(a *apiv1.Attempt, nodes []uint32, change *apiv1.NodeChange) *apiv1.Attempt {
	next := state.CopyAttempt(m.chargeUse(a, m.now(), false))
	next.Leftovers = slices.Clone(a.Leftovers)
	leaves, unaccounted := setOf(nodes), setOf(a.Unaccounted)
	for _, s := range slotsOf(a.Placement) {
		if leaves[s.node] && unaccounted[s.node] && !isVacant(a, s.node) {
			next.Leftovers = append(next.Leftovers, &apiv1.Leftover{
				Node: s.node, Placement: FenceOn(a, s.node).Placement, Epoch: s.epoch, Started: true,
				CpuMask: s.share.CpuMask, GpuMask: s.share.GpuMask, MemoryMb: s.share.MemoryMb, Gres: s.share.Gres,
			})
		}
	}
	change.Node, change.Time = m.foldNames(nodes), m.now()
	next.Membership = nextGeneration(a.Membership)
	changes := append(slices.Clone(next.Membership.Changes), change)
	next.Membership.Changes = changes[max(0, len(changes)-maxNodeChanges):]
	return next
}

func nextGeneration(old *apiv1.NodeMembership) *apiv1.NodeMembership {
	members := copyMembership(old)
	members.Generation++
	return members
}

// copyMembership shares the lists. old may be nil.
func copyMembership(old *apiv1.NodeMembership) *apiv1.NodeMembership {
	return state.CopyNodeMembership(cmp.Or(old, &apiv1.NodeMembership{}))
}

// afterCleanupOf returns the membership of an attempt in which a node has confirmed its cleanup.
func afterCleanupOf(old *apiv1.NodeMembership, node uint32) *apiv1.NodeMembership {
	if len(old.GetJoined())+len(old.GetReported()) == 0 {
		return old
	}
	members := copyMembership(old)
	members.Joined = slices.DeleteFunc(slices.Clone(old.Joined), func(j *apiv1.JoinedNode) bool { return j.Node == node })
	members.Reported = slices.DeleteFunc(slices.Clone(old.Reported), func(r *apiv1.ReportedNode) bool { return r.Node == node })
	return members
}

// storeMembers stores an attempt whose nodes have changed, and shows them in its job.
func (m *Machine) storeMembers(a *apiv1.Attempt, change *apiv1.NodeChange) *apiv1.Attempt {
	a.Revision = m.rev
	m.s.PutAttempt(a)
	m.touchAttempt(a)
	m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) {
		m.showPlacement(s, a.Placement)
		s.NodeChange = change
	})
	return a
}

// showPlacement sets a job's node list and totals.
func (m *Machine) showPlacement(s *apiv1.JobStatus, p *apiv1.Placement) {
	s.NodeList, s.NumTasks = m.foldNames(records.NodesOf(p)), uint32(shape.Tasks(p))
	total := totalsOf(p)
	s.NumNodes, s.NumCpus, s.NumGpus, s.MemoryMb, s.NodeChange = total.Nodes, total.Cpus, total.Gpus, total.MemoryMb, nil
	s.Price = nil
	settings, partition := m.s.Settings(), m.s.Partition(s.Partition)
	if m.s.Level() >= level.SiteRules && priority.SitePrices(settings, partition) != nil {
		s.Price = new(priority.PriceIn(settings, partition, tally.UseOf(&apiv1.Attempt{Placement: p})))
	}
}

func totalsOf(p *apiv1.Placement) *apiv1.ReleasedResources {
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

func (m *Machine) foldNames(nodes []uint32) string {
	names := make([]string, len(nodes))
	for i, number := range nodes {
		names[i] = m.s.Node(number).Spec.Name
	}
	return notation.Fold(names)
}

// loseTasks ends the steps that have tasks on a node as NODE_FAIL. A step with --no-kill keeps its other tasks.
func (m *Machine) loseTasks(a *apiv1.Attempt, node uint32, sentence string) {
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		if !slices.Contains(step.Unreported, node) {
			continue
		}
		next := state.CopyStep(step)
		next.Revision = m.rev
		var lost []*apiv1.TaskExit
		for _, rank := range shape.Ranks(step, node) {
			lost = append(lost, &apiv1.TaskExit{FirstRank: rank, Count: 1, Signal: sigkill, EndedBySupervisor: true})
		}
		if step.StartTime != nil {
			next.Exits = mergeExits(step.Exits, lost)
		}
		if isGroupStep(step) && step.FinalState == apiv1.StepState_STEP_STATE_FAILED { // The node's peers notice its failure first.
			next.FinalState = stepNodeFail
		}
		next.FinalState, next.EndSentence = cmp.Or(next.FinalState, stepNodeFail), cmp.Or(next.EndSentence, sentence)
		if isGroupStep(step) && next.FinalState == stepNodeFail {
			next.EndSentence = sentence
		}
		m.s.PutStep(next)
		if !next.Ending && (!step.Spec.NoKill || step.State == apiv1.StepState_STEP_STATE_PREPARING) {
			m.orderStepEnd(next, stepNodeFail, sentence)
		}
	}
	if m.s.Level() >= level.InfrastructureFaults {
		m.recordInfrastructureFault(m.s.Attempt(a.JobId, a.Number), &apiv1.InfrastructureFault{Kind: faultTasksLost, Message: sentence})
		m.touchPlacement(a.Placement) // The other nodes stop watching the network to this one.
	}
}

// slot is one node of a placement. The nodes of share mean nothing.
type slot struct {
	node, epoch uint32
	share       *apiv1.NodeGroup
}

// slotsOf returns the nodes of a placement in rank order.
func slotsOf(p *apiv1.Placement) []slot {
	slots := make([]slot, 0, len(p.GetEpochs()))
	for _, g := range p.GetGroups() {
		for _, node := range g.Nodes {
			slots = append(slots, slot{node: node, epoch: p.Epochs[len(slots)], share: g})
		}
	}
	return slots
}

// placementOf is the inverse of slotsOf.
func placementOf(slots []slot) *apiv1.Placement {
	p := &apiv1.Placement{}
	for i, s := range slots {
		if g := s.share; i == 0 || !isSameShare(g, slots[i-1].share) {
			p.Groups = append(p.Groups, &apiv1.NodeGroup{
				CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Tasks: g.Tasks, Gres: g.Gres, Component: g.Component,
			})
		}
		last := p.Groups[len(p.Groups)-1]
		last.Nodes, p.Epochs = append(last.Nodes, s.node), append(p.Epochs, s.epoch)
	}
	return p
}

func isSameShare(a, b *apiv1.NodeGroup) bool {
	hasSameDevices := slices.Equal(a.CpuMask, b.CpuMask) && slices.Equal(a.GpuMask, b.GpuMask) && shape.GresEqual(a.Gres, b.Gres)
	return hasSameDevices && a.MemoryMb == b.MemoryMb && a.Tasks == b.Tasks && a.Component == b.Component
}

// isStartedLeftover reports whether a node has left an attempt in which it ran, and has not confirmed its cleanup.
func isStartedLeftover(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node && l.Started })
}
