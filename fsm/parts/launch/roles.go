package launch

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/services"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file gives the roles of a job their nodes and steps.

// sharesOfRole returns those of an attempt's shares on which a step of a role may run, or why it cannot be created.
func sharesOfRole(v *state.View, a *apiv1.Attempt, spec *apiv1.StepSpec, shares []shape.Share) ([]shape.Share, *apiv1.ErrorDetail) {
	nodes, refusal := services.NodesForStep(v, a, spec)
	if refusal != nil {
		return nil, refusal
	}
	isOwn := records.SetOf(nodes)
	shares = slices.DeleteFunc(shares, func(s shape.Share) bool { return !isOwn[s.Node] })
	if roles := v.Job(a.JobId).Spec.Roles[spec.GetRole():]; roles[0].Shared != nil {
		if spec.Resources != nil {
			spec.Resources.Overlap = true // The other role's steps may take all that the job has on a node.
		}
		narrowToShared(shares, roles[0], roles[1:])
	}
	return shares, nil
}

// narrowToShared leaves a role without nodes of its own the CPUs that were added for it, and no other device. They are the last
// ones, before those of later roles, because the tasks of the nodes' own role take the first.
func narrowToShared(shares []shape.Share, role *apiv1.JobRole, later []*apiv1.JobRole) {
	cpusOf := func(r *apiv1.JobRole) uint64 {
		return uint64(r.Shared.GetTasksPerNode()) * uint64(r.Shared.GetCpusPerTask())
	}
	ofLater := uint64(0)
	for _, r := range later {
		ofLater += cpusOf(r)
	}
	for i := range shares {
		s := &shares[i]
		rest := shape.Without(s.CPUMask, shape.Highest(s.CPUMask, ofLater))
		s.CPUMask, s.GPUMask, s.Gres = shape.Highest(rest, cpusOf(role)), nil, nil
	}
}

// noteReplicaStart completes the step of a replica that starts. A training that restarts alone gets the job's best checkpoint.
func (m *Manager) noteReplicaStart(a *apiv1.Attempt, step *apiv1.Step) {
	job := m.State.Job(a.JobId)
	step.Resume = a.Resume
	isPending := func(c *apiv1.NodeChange) bool {
		return c.Replacement != "" && c.RestartTime == nil && slices.Contains(step.Unreported, m.State.NodeByName(c.Replacement).GetNumber())
	}
	hasNewNode, lostMs := slices.ContainsFunc(a.Membership.GetChanges(), isPending), uint64(0)
	if !jobroles.IsServiceStep(job.Spec, step.Spec) && step.Spec.Group.Restarts > 0 {
		var saved *timestamppb.Timestamp
		if best := checkpoint.Candidates(m.State.Ledger(job.Id), job.Spec.Checkpoint); len(best) > 0 {
			step.Resume, saved = checkpoint.Point(best[0]), cmp.Or(best[0].ModifyTime, best[0].CommitTime)
		}
		lostMs = m.countLostMs(step, saved, hasNewNode) / uint64(jobroles.CountWanted(job.Spec, jobroles.OfStep(job.Spec, step.Spec)))
		a = m.Progress.RestartWatch(a)
	}
	if hasNewNode || lostMs > 0 {
		m.ChangeMembership(a, func(members *apiv1.NodeMembership) {
			members.StoppedGroupsMs += lostMs
			members.Changes = editChanges(members.Changes, isPending, func(c *apiv1.NodeChange) { c.RestartTime = m.Now() })
		})
	}
}

// countLostMs returns what the restart of a training's replica costs it: the time since its last save, which may be nil. The wait for
// a new node is left out, because the node's change records that.
func (m *Manager) countLostMs(next *apiv1.Step, saved *timestamppb.Timestamp, hasNewNode bool) uint64 {
	var failed *apiv1.Step
	for step := range m.State.AttemptSteps(next.JobId, next.Attempt) {
		isOfReplica := jobroles.IsReplica(step.Spec) && step.Spec.GetRole() == next.Spec.GetRole() && step.Spec.Group.Index == next.Spec.Group.Index
		if isOfReplica && step.Id < next.Id {
			failed = step
		}
	}
	if failed.GetStartTime() == nil {
		return 0
	}
	until := m.Now()
	if hasNewNode {
		until = failed.EndTime
	}
	return uint64(max(0, records.Nanos(until)-max(records.Nanos(failed.StartTime), records.Nanos(saved))) / records.NsPerMs)
}

// growRole makes new replicas of checked nodes. Their slots follow the role's others.
func (m *Manager) growRole(a *apiv1.Attempt, c *logv1.ReplaceNodes) *logv1.Result {
	job := m.State.Job(a.JobId)
	stale := txn.Refused(txn.Refuse("PLACEMENT_STALE", txn.JobSubject(job.Id), "the nodes do not match what the roles of job %d need", job.Id))
	if int(c.GetGrownRole()) >= len(job.Spec.Roles) || len(c.Leaving)+len(c.Moving) > 0 || c.Generation != a.Membership.GetGeneration() {
		return stale
	}
	if refusal := m.checkJoining(a, c.Joining, a.Kept); refusal != nil {
		return txn.Refused(refusal)
	}
	r, slots, joining := rolestate.At(m.View(), a, int(c.GetGrownRole())), records.SlotsOf(a.Placement), records.SlotsOf(c.Joining)
	end := records.IndexesOf(slots)[r.Nodes()[len(r.Nodes())-1]] + 1
	isUnlike := func(s records.Slot) bool {
		return s.Share.Component != r.Component || s.Share.Tasks != slots[end-1].Share.Tasks || slices.Contains(a.Membership.GetVacant(), s.Node)
	}
	missing, _ := r.CountMissing()
	if len(joining) == 0 || len(joining)%r.Size() != 0 || len(joining) > missing*r.Size() || slices.ContainsFunc(joining, isUnlike) {
		return stale
	}
	placement := records.PlacementOf(slices.Insert(slots, end, joining...))
	if refusal := m.checkNewMembers(a, placement); refusal != nil {
		return txn.Refused(refusal)
	}
	m.Services.AddReplicas(r, len(joining)/r.Size())
	next := m.withJoined(m.State.Attempt(a.JobId, a.Number), joining)
	attempts.MoveSlots(next, placement)
	name := m.FoldNames(records.NodesOf(c.Joining))
	change := &apiv1.NodeChange{
		Cause: apiv1.NodeChange_CAUSE_ADDED, Node: name, Time: m.Now(), Message: fmt.Sprintf("the role %s got %s", r.Name, name),
		Added: attempts.TotalsOf(c.Joining), Component: new(r.Component),
	}
	changes := append(slices.Clone(next.Membership.Changes), change)
	next.Membership.Changes = changes[max(0, len(changes)-attempts.MaxNodeChanges):]
	m.Attempts.StoreMembers(next, change)
	return &logv1.Result{Attempt: a.Number}
}

// checkNewMembers checks a running attempt as it would be with another placement.
func (m *Manager) checkNewMembers(a *apiv1.Attempt, placement *apiv1.Placement) *apiv1.ErrorDetail {
	job, members := m.State.Job(a.JobId), records.SetOf(records.NodesOf(placement))
	next := state.CopyAttempt(a)
	next.Placement = placement
	next.Kept = slices.DeleteFunc(slices.Clone(a.Kept), func(l *apiv1.Leftover) bool { return members[l.Node] })
	p := &logv1.Place{JobId: job.Id, Attempt: a.Number, Placement: placement}
	if len(members) != len(placement.Epochs) {
		return refuseReplacement(job, "a node would have two slots")
	}
	if channel, _ := gang.ChooseIMEXChannel(m.View(), job.Id, p); a.ImexChannel != 0 && channel != a.ImexChannel {
		return refuseReplacement(job, "the job's IMEX channel is not free on a replacement")
	}
	return cmp.Or(gang.Check(m.View(), p, toleratingOwnNodes(m.View(), job, a)), m.checkUse(a, next))
}
