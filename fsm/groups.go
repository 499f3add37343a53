package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A job with replica groups outlives a node: the node's slot becomes vacant, its steps end, and another node takes the slot. srun
// runs one step for each group, and creates it again. docs/dev/recovery.md has the sequence.
//
// Invariant: no step starts on a slot's node until the cleanup of the slot's former holders is confirmed.

const (
	causeDrained = apiv1.NodeChange_CAUSE_DRAINED
	// replacementWindowS is for how long a replacement explains the failure of its job. NCCL's timeout is 10 minutes.
	replacementWindowS = 900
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

func groupSizeOf(job *apiv1.Job) int { return int(job.Spec.Recovery.GetGroupSize()) }

func isVacant(a *apiv1.Attempt, node uint32) bool {
	return slices.Contains(a.Membership.GetVacant(), node)
}

// mayVacate reports whether an attempt goes on while one of its nodes is replaced. The first node runs the script, and some other
// group must be whole.
func (m *Machine) mayVacate(a *apiv1.Attempt, node uint32) bool {
	size := groupSizeOf(m.s.Job(a.JobId))
	if size == 0 || a.State != attemptRunning {
		return false
	}
	_, index := holding(a, node)
	if index <= 0 {
		return false
	}
	for other, group := range groupsOf(&m.s.View, a) {
		if other != index/size && canRun(a, other, group) {
			return true
		}
	}
	return false
}

// replacesFailedNode is mayVacate within the job's budget for hardware failures.
func (m *Machine) replacesFailedNode(a *apiv1.Attempt, node uint32) bool {
	job := m.s.Job(a.JobId)
	return m.mayVacate(a, node) && recovery.MayReplace(job.Spec, job.Status, m.s.Settings())
}

// vacate takes a node out of its slot, ends the steps that it has, and returns the attempt.
func (m *Machine) vacate(a *apiv1.Attempt, node uint32, change *apiv1.NodeChange) *apiv1.Attempt {
	_, index := holding(a, node)
	m.noteGroupLoss(a, node, change)
	m.loseTasks(a, node, change.Message)
	m.abandonSteps(a, node)
	change.Slot = new(uint32(index))
	next := m.withLeftovers(m.s.Attempt(a.JobId, a.Number), []uint32{node}, change)
	next.Leftovers[len(next.Leftovers)-1].Slot = change.Slot
	next.Membership.Vacant = append(slices.Clone(next.Membership.Vacant), node)
	next.Membership.Drains = withoutDrainOf(next.Membership.Drains, node)
	if change.Cause == causeFailed {
		m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) { s.Replacements++ })
	}
	return m.storeMembers(next, change)
}

// replaceNodes gives slots other nodes. A drained or reported node leaves its slot now; without a replacement, the slot stays vacant.
func (m *Machine) replaceNodes(c *logv1.ReplaceNodes) *logv1.Result {
	a, refusal := m.runningAttempt(c.JobId, c.Fence)
	if refusal == nil && len(c.Moving) > 0 {
		return m.moveNodes(a, c)
	}
	if refusal == nil {
		refusal = cmp.Or(m.checkJoining(a, c.Joining, a.Kept), m.checkReplacement(a, c))
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	for _, node := range c.Leaving {
		if isVacant(a, node) {
			continue
		}
		n := m.s.Node(node)
		change := &apiv1.NodeChange{Cause: causeDrained, Message: fmt.Sprintf("node %s is drained: %s", n.Spec.Name, n.Reason)}
		if report := reportOn(a, node); report != nil {
			change.Cause, change.Message = causeReported, report.Message
		}
		if !m.mayVacate(a, node) { // Only this group has the training's state, so it gets time to save.
			if n.Drain {
				m.notice(a, &apiv1.Notice{Cause: causeDrain, Time: m.now(), LeadS: m.s.Settings().GetPreemptGraceS(), Sentence: change.Message})
			}
			return &logv1.Result{Attempt: a.Number}
		}
		a = m.vacate(a, node, change)
	}
	if joining := slotsOf(c.Joining); len(joining) > 0 {
		m.fillSlots(a, c.Leaving[:len(joining)], joining)
	}
	return &logv1.Result{Attempt: a.Number}
}

// checkReplacement checks the attempt as it would be afterwards.
func (m *Machine) checkReplacement(a *apiv1.Attempt, c *logv1.ReplaceNodes) *apiv1.ErrorDetail {
	job, slots := m.s.Job(a.JobId), slotsOf(a.Placement)
	stale := func(why string) *apiv1.ErrorDetail {
		return txn.Refuse("PLACEMENT_STALE", txn.JobSubject(job.Id), "nodes of job %d cannot be replaced: %s", job.Id, why)
	}
	leaves := setOf(c.Leaving)
	if groupSizeOf(job) == 0 || c.Generation != a.Membership.GetGeneration() || len(leaves) != len(c.Leaving) || countNodes(c.Joining) > len(c.Leaving) {
		return stale("the command does not match the attempt's nodes")
	}
	indexes := indexesOf(slots)
	for _, node := range c.Leaving {
		index, isMember := indexes[node]
		runsScript := index == 0
		if !isMember || runsScript || !hasReasonToLeave(&m.s.View, a, node) {
			return stale(fmt.Sprintf("node %d has no reason to leave", node))
		}
	}
	if len(c.Joining.GetEpochs()) != countNodes(c.Joining) {
		return nil // checkJoining refuses that.
	}
	for i, s := range slotsOf(c.Joining) {
		if old := slots[indexes[c.Leaving[i]]]; s.share.Tasks != old.share.Tasks || s.share.Component != 0 {
			return stale("a replacement has other tasks than its slot")
		}
		slots[indexes[c.Leaving[i]]] = s
	}
	next := state.CopyAttempt(a)
	next.Placement = placementOf(slots)
	members := setOf(records.NodesOf(next.Placement))
	next.Kept = slices.DeleteFunc(slices.Clone(a.Kept), func(l *apiv1.Leftover) bool { return members[l.Node] })
	p := &logv1.Place{JobId: job.Id, Attempt: a.Number, Placement: next.Placement}
	if len(members) != len(slots) {
		return stale("a node would have two slots")
	}
	if channel, _ := gang.ChooseIMEXChannel(&m.s.View, job.Id, p); a.ImexChannel != 0 && channel != a.ImexChannel {
		return stale("the job's IMEX channel is not free on a replacement")
	}
	return cmp.Or(gang.Check(&m.s.View, p, toleratingOwnNodes(&m.s.View, job, a)), m.checkUse(a, next))
}

func hasReasonToLeave(v *View, a *apiv1.Attempt, node uint32) bool {
	return isVacant(a, node) || v.Node(node).Drain || reportOn(a, node) != nil
}

// indexesOf returns the slot of each node. It is only looked up.
func indexesOf(slots []slot) map[uint32]int {
	indexes := make(map[uint32]int, len(slots))
	for i, s := range slots {
		indexes[s.node] = i
	}
	return indexes
}

// fillSlots puts checked nodes into the vacant slots of others, each under a new fencing token.
func (m *Machine) fillSlots(a *apiv1.Attempt, vacated []uint32, joining []slot) {
	joins := indexesOf(joining)
	a = m.dropKept(a, func(l *apiv1.Leftover) bool { _, isJoining := joins[l.Node]; return isJoining })
	next := state.CopyAttempt(m.chargeUse(a, m.now(), false))
	members, slots := nextGeneration(a.Membership), slotsOf(a.Placement)
	indexes := indexesOf(slots)
	var latest *apiv1.NodeChange
	next.Unaccounted, members.Joined = slices.Clone(a.Unaccounted), slices.Clone(members.Joined)
	for i, s := range joining {
		index := indexes[vacated[i]]
		slots[index] = s
		m.takeDevices(s.node, state.PackAttempt(a.JobId, a.Number), s.share)
		next.Unaccounted = append(next.Unaccounted, s.node)
		members.Vacant = withoutNode(members.Vacant, vacated[i])
		members.Joined = append(members.Joined, &apiv1.JoinedNode{
			Node: s.node, Placement: a.Fence.Placement + members.Generation, AfterS: uint32(max(0, m.now().Seconds-a.StartTime.Seconds)),
		})
		var filled *apiv1.NodeChange
		members.Changes, filled = m.withReplacement(members.Changes, index, m.s.Node(s.node).Spec.Name)
		latest = cmp.Or(filled, latest)
	}
	next.Placement, next.Membership = placementOf(slots), members
	m.storeMembers(next, latest)
}

// withReplacement returns a history in which a node has taken a vacant slot, and the entry that says so; nil if that is forgotten.
func (m *Machine) withReplacement(changes []*apiv1.NodeChange, index int, name string) (_ []*apiv1.NodeChange, filled *apiv1.NodeChange) {
	isVacancy := func(c *apiv1.NodeChange) bool { return c.Slot != nil && int(*c.Slot) == index && c.Replacement == "" }
	changes = editChanges(changes, isVacancy, func(c *apiv1.NodeChange) { c.Replacement, c.ReplaceTime, filled = name, m.now(), c })
	return changes, filled
}

// editChanges returns a history in which some entries are replaced by edited copies.
func editChanges(changes []*apiv1.NodeChange, which func(*apiv1.NodeChange) bool, edit func(*apiv1.NodeChange)) []*apiv1.NodeChange {
	changes = slices.Clone(changes)
	for i, c := range changes {
		if which(c) {
			changes[i] = proto.CloneOf(c)
			edit(changes[i])
		}
	}
	return changes
}

// sharesOfGroup returns those of an attempt's shares that belong to a group, or why it cannot take a step.
func sharesOfGroup(v *View, a *apiv1.Attempt, group uint32, shares []shape.Share) ([]shape.Share, *apiv1.ErrorDetail) {
	size, nodes := groupSizeOf(v.Job(a.JobId)), records.NodesOf(a.Placement)
	if size == 0 || int(group) >= len(nodes)/size {
		return nil, txn.Refuse("STEP_IMPOSSIBLE", txn.JobSubject(a.JobId), "job %d has no group %d", a.JobId, group)
	}
	members := setOf(nodes[int(group)*size:][:size])
	shares = slices.DeleteFunc(shares, func(s shape.Share) bool { return !members[s.Node] })
	if len(shares) < size {
		return nil, txn.Refuse("STEP_BUSY", txn.JobSubject(a.JobId), "group %d of job %d waits for a replacement node", group, a.JobId)
	}
	return shares, nil
}

// noteGroupStart completes the step of a group that starts, and dates the replacements that have led to it.
func (m *Machine) noteGroupStart(a *apiv1.Attempt, step *apiv1.Step) {
	job := m.s.Job(a.JobId)
	if others := withoutStoppedGroup(a.StoppedGroups, step.Spec.Group.Index); len(others) < len(a.StoppedGroups) { // by a later srun
		a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.StoppedGroups = others })
		if len(others) == 0 && job.Status.Intervention.GetKind() == interventionStoppedGroups {
			job = m.changeJob(job, func(s *apiv1.JobStatus) { s.Intervention = nil })
		}
	}
	step.Resume = a.Resume
	if best := checkpoint.Candidates(m.s.Ledger(job.Id), job.Spec.Checkpoint); len(best) > 0 {
		step.Resume = checkpoint.Point(best[0])
	}
	isPending := func(c *apiv1.NodeChange) bool {
		return c.Replacement != "" && c.RestartTime == nil && int(c.GetSlot())/groupSizeOf(job) == int(step.Spec.Group.Index)
	}
	first := slices.IndexFunc(a.Membership.GetChanges(), isPending)
	if first < 0 {
		return
	}
	m.changeMembership(a, func(members *apiv1.NodeMembership) {
		lost, back := members.Changes[first], m.now()
		if step.Spec.Group.Restarts == 0 { // The node had left between two programs.
			back = lost.ReplaceTime
		}
		members.StoppedGroupsMs += uint64(max(0, records.Nanos(back)-records.Nanos(cmp.Or(lost.FaultTime, lost.Time))) / nsPerMs)
		members.Changes = editChanges(members.Changes, isPending, func(c *apiv1.NodeChange) { c.RestartTime = m.now() })
	})
}

// changeMembership stores an edit that changes no node.
func (m *Machine) changeMembership(a *apiv1.Attempt, edit func(*apiv1.NodeMembership)) {
	m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.Membership = copyMembership(a.Membership)
		edit(a.Membership)
	})
}

// scheduleVacancy is the notice of a drain for one node of a job with groups. The leader replaces the node by then, or vacates its slot.
func (m *Machine) scheduleVacancy(a *apiv1.Attempt, node uint32, leadS uint32) {
	deadline := &timestamppb.Timestamp{Seconds: m.now().Seconds + int64(leadS), Nanos: m.now().Nanos}
	if slices.ContainsFunc(a.Membership.GetDrains(), func(d *apiv1.DrainDeadline) bool { return d.Node == node && records.Later(deadline, d.Time) }) {
		return
	}
	m.changeMembership(a, func(members *apiv1.NodeMembership) {
		members.Drains = append(withoutDrainOf(members.Drains, node), &apiv1.DrainDeadline{Node: node, Time: deadline})
	})
}

func withoutDrainOf(drains []*apiv1.DrainDeadline, node uint32) []*apiv1.DrainDeadline {
	return slices.DeleteFunc(slices.Clone(drains), func(d *apiv1.DrainDeadline) bool { return d.Node == node })
}

// underAttemptFence returns a node's report as if the node had been in the attempt from the start; nil if it is from a time when the node
// had another token.
func underAttemptFence(v *View, node uint32, line *logv1.TaskReport) *logv1.TaskReport {
	a := v.Attempt(line.JobId, line.Fence.GetAttempt())
	joined := recovery.JoinedNode(a, node)
	switch {
	case joined == nil:
		return line
	case line.Fence.Placement != joined.Placement:
		return nil
	}
	fence := &apiv1.Fence{Incarnation: line.Fence.Incarnation, Attempt: a.Number, Placement: a.Fence.Placement}
	return &logv1.TaskReport{JournalId: line.JournalId, JobId: line.JobId, Fence: fence, Event: line.Event}
}

// isToken reports whether some node may have tasks of an attempt under a placement number.
func isToken(a *apiv1.Attempt, placement uint32) bool {
	isJoined := func(j *apiv1.JoinedNode) bool { return j.Placement == placement }
	return placement == a.Fence.Placement || slices.ContainsFunc(a.Membership.GetJoined(), isJoined)
}

// replacementBefore returns the replacement that may have made the other groups fail at some time; nil if there is none.
func replacementBefore(a *apiv1.Attempt, end *timestamppb.Timestamp) *apiv1.NodeChange {
	for _, c := range slices.Backward(a.Membership.GetChanges()) {
		if c.Slot != nil && (c.RestartTime == nil || end.Seconds-c.RestartTime.Seconds <= replacementWindowS) {
			return c
		}
	}
	return nil
}

// isGroupStep reports whether a step is that of a group, which srun creates again if it ends as NODE_FAIL.
func isGroupStep(step *apiv1.Step) bool { return step.GetSpec().GetGroup() != nil }
