package launch

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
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

const causeDrained = apiv1.NodeChange_CAUSE_DRAINED

// ReplaceNodes gives slots other nodes. A drained or reported node leaves its slot now; without a replacement, the slot stays vacant.
func (m *Manager) ReplaceNodes(c *logv1.ReplaceNodes) *logv1.Result {
	a, refusal := m.runningAttempt(c.JobId, c.Fence)
	if refusal == nil && c.GrownRole != nil {
		return m.growRole(a, c)
	}
	if refusal == nil && len(c.Moving) > 0 {
		return m.moveNodes(a, c)
	}
	if refusal == nil {
		refusal = m.checkJoining(a, c.Joining, a.Kept)
	}
	if refusal == nil {
		refusal = m.checkReplacement(a, c)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	for _, node := range c.Leaving {
		if records.IsVacant(a, node) {
			continue
		}
		n := m.State.Node(node)
		change := &apiv1.NodeChange{Cause: causeDrained, Message: fmt.Sprintf("node %s is drained: %s", n.Spec.Name, n.Reason)}
		if report := records.ReportOn(a, node); report != nil {
			change.Cause, change.Message = records.CauseReported, report.Message
		}
		if !m.Attempts.MayMove(a, node) { // Only this group has the training's state, so it gets time to save.
			if n.Drain {
				m.Notices.Give(a, &apiv1.Notice{Cause: records.NoticeDrain, Time: m.Now(), LeadS: m.State.Settings().GetPreemptGraceS(), Sentence: change.Message})
			}
			return &logv1.Result{Attempt: a.Number}
		}
		a = m.Attempts.Vacate(a, node, change)
	}
	if joining := records.SlotsOf(c.Joining); len(joining) > 0 {
		m.fillSlots(a, c.Leaving[:len(joining)], joining)
	}
	return &logv1.Result{Attempt: a.Number}
}

// checkReplacement checks the attempt as it would be afterwards.
func (m *Manager) checkReplacement(a *apiv1.Attempt, c *logv1.ReplaceNodes) *apiv1.ErrorDetail {
	job, slots := m.State.Job(a.JobId), records.SlotsOf(a.Placement)
	stale := func(why string) *apiv1.ErrorDetail { return refuseReplacement(job, why) }
	leaves := records.SetOf(c.Leaving)
	hasSlots := records.GroupSizeOf(job) > 0 || len(job.Spec.Roles) > 0
	if !hasSlots || c.Generation != a.Membership.GetGeneration() || len(leaves) != len(c.Leaving) || records.CountNodes(c.Joining) > len(c.Leaving) {
		return stale("the command does not match the attempt's nodes")
	}
	indexes := records.IndexesOf(slots)
	for _, node := range c.Leaving {
		index, isMember := indexes[node]
		runsScript := index == 0
		if !isMember || runsScript || !hasReasonToLeave(m.View(), a, node) {
			return stale(fmt.Sprintf("node %d has no reason to leave", node))
		}
	}
	for i, s := range records.SlotsOf(c.Joining) {
		if old := slots[indexes[c.Leaving[i]]]; s.Share.Tasks != old.Share.Tasks || s.Share.Component != old.Share.Component {
			return stale("a replacement has other tasks than its slot")
		}
		slots[indexes[c.Leaving[i]]] = s
	}
	return m.checkNewMembers(a, records.PlacementOf(slots))
}

func refuseReplacement(job *apiv1.Job, why string) *apiv1.ErrorDetail {
	return txn.Refuse("PLACEMENT_STALE", txn.JobSubject(job.Id), "nodes of job %d cannot be replaced: %s", job.Id, why)
}

func hasReasonToLeave(v *state.View, a *apiv1.Attempt, node uint32) bool {
	return records.IsVacant(a, node) || v.Node(node).Drain || records.ReportOn(a, node) != nil
}

// fillSlots puts checked nodes into the vacant slots of others, each under a new fencing token.
func (m *Manager) fillSlots(a *apiv1.Attempt, vacated []uint32, joining []records.Slot) {
	next, slots := m.withJoined(a, joining), records.SlotsOf(a.Placement)
	members, indexes := next.Membership, records.IndexesOf(slots)
	var latest *apiv1.NodeChange
	for i, s := range joining {
		index := indexes[vacated[i]]
		slots[index] = s
		members.Vacant = records.WithoutNode(members.Vacant, vacated[i])
		var filled *apiv1.NodeChange
		members.Changes, filled = m.withReplacement(members.Changes, index, m.State.Node(s.Node).Spec.Name)
		latest = cmp.Or(filled, latest)
	}
	next.Placement = records.PlacementOf(slots)
	m.Attempts.StoreMembers(next, latest)
}

// withJoined allocates checked nodes, and returns a copy of the attempt in which each has a new fencing token, but no slot yet.
func (m *Manager) withJoined(a *apiv1.Attempt, joining []records.Slot) *apiv1.Attempt {
	joins := records.IndexesOf(joining)
	a = m.Devices.DropKept(a, func(l *apiv1.Leftover) bool { _, isJoining := joins[l.Node]; return isJoining })
	next := state.CopyAttempt(m.Devices.ChargeUse(a, m.Now(), false))
	members := attempts.NextGeneration(a.Membership)
	next.Membership, next.Unaccounted, members.Joined = members, slices.Clone(a.Unaccounted), slices.Clone(members.Joined)
	for _, s := range joining {
		m.Devices.TakeDevices(s.Node, state.PackAttempt(a.JobId, a.Number), s.Share)
		next.Unaccounted = append(next.Unaccounted, s.Node)
		members.Joined = append(members.Joined, &apiv1.JoinedNode{
			Node: s.Node, Placement: a.Fence.Placement + members.Generation, AfterS: uint32(max(0, m.Now().Seconds-a.StartTime.Seconds)),
		})
	}
	return next
}

// withReplacement returns a history in which a node has taken a vacant slot, and the entry that says so; nil if that is forgotten.
func (m *Manager) withReplacement(changes []*apiv1.NodeChange, index int, name string) (_ []*apiv1.NodeChange, filled *apiv1.NodeChange) {
	isVacancy := func(c *apiv1.NodeChange) bool { return c.Slot != nil && int(*c.Slot) == index && c.Replacement == "" }
	changes = editChanges(changes, isVacancy, func(c *apiv1.NodeChange) { c.Replacement, c.ReplaceTime, filled = name, m.Now(), c })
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
func sharesOfGroup(v *state.View, a *apiv1.Attempt, group uint32, shares []shape.Share) ([]shape.Share, *apiv1.ErrorDetail) {
	size, nodes := records.GroupSizeOf(v.Job(a.JobId)), records.NodesOf(a.Placement)
	if size == 0 || int(group) >= len(nodes)/size {
		return nil, txn.Refuse("STEP_IMPOSSIBLE", txn.JobSubject(a.JobId), "job %d has no group %d", a.JobId, group)
	}
	members := records.SetOf(nodes[int(group)*size:][:size])
	shares = slices.DeleteFunc(shares, func(s shape.Share) bool { return !members[s.Node] })
	if len(shares) < size {
		return nil, txn.Refuse("STEP_BUSY", txn.JobSubject(a.JobId), "group %d of job %d waits for a replacement node", group, a.JobId)
	}
	return shares, nil
}

// noteGroupStart completes the step of a group that starts, and dates the replacements that have led to it.
func (m *Manager) noteGroupStart(a *apiv1.Attempt, step *apiv1.Step) {
	job := m.State.Job(a.JobId)
	if others := attempts.WithoutStoppedGroup(a.StoppedGroups, step.Spec.Group.Index); len(others) < len(a.StoppedGroups) { // by a later srun
		a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.StoppedGroups = others })
		if len(others) == 0 && job.Status.Intervention.GetKind() == records.InterventionStoppedGroups {
			job = m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Intervention = nil })
		}
	}
	step.Resume = a.Resume
	if best := checkpoint.Candidates(m.State.Ledger(job.Id), job.Spec.Checkpoint); len(best) > 0 {
		step.Resume = checkpoint.Point(best[0])
	}
	isPending := func(c *apiv1.NodeChange) bool {
		return c.Replacement != "" && c.RestartTime == nil && int(c.GetSlot())/records.GroupSizeOf(job) == int(step.Spec.Group.Index)
	}
	first := slices.IndexFunc(a.Membership.GetChanges(), isPending)
	if first < 0 {
		return
	}
	m.ChangeMembership(a, func(members *apiv1.NodeMembership) {
		lost, back := members.Changes[first], m.Now()
		if step.Spec.Group.Restarts == 0 { // The node had left between two programs.
			back = lost.ReplaceTime
		}
		members.StoppedGroupsMs += uint64(max(0, records.Nanos(back)-records.Nanos(cmp.Or(lost.FaultTime, lost.Time))) / records.NsPerMs)
		members.Changes = editChanges(members.Changes, isPending, func(c *apiv1.NodeChange) { c.RestartTime = m.Now() })
	})
}

// UnderAttemptFence returns a node's report as if the node had been in the attempt from the start; nil if it is from a time when the node
// had another token.
func UnderAttemptFence(v *state.View, node uint32, line *logv1.TaskReport) *logv1.TaskReport {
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

// toleratingOwnNodes returns a copy of a job with groups that does not exclude the nodes of its attempt, because those leave in turn.
func toleratingOwnNodes(v *state.View, job *apiv1.Job, a *apiv1.Attempt) *apiv1.Job {
	tolerant, has := state.CopyJob(job), records.SetOf(records.NodesOf(a.Placement))
	tolerant.Spec = state.CopyJobSpec(job.Spec)
	request := proto.CloneOf(job.Spec.Resources)
	for _, component := range shape.Components(request) {
		if component != nil {
			component.Exclude = slices.DeleteFunc(component.Exclude, func(name string) bool { return has[v.NodeByName(name).GetNumber()] })
		}
	}
	tolerant.Spec.Resources = request
	return tolerant
}
