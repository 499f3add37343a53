package notices

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// From level.KeptBounds a node remembers the deadline of its drain, so that its next drain can lift it or put it off. An attempt's
// notice follows the earliest deadline of its nodes.

// A StopChange gives nodes, by number, other deadlines. A nil deadline lets their jobs finish.
type StopChange map[uint32]*apiv1.StopDeadline

// DrainWith returns what a drain does to the deadlines of nodes. The deadline may be nil. Nothing puts off an eviction.
func DrainWith(nodes []*apiv1.Node, deadline *apiv1.StopDeadline) StopChange {
	change := StopChange{}
	for _, n := range nodes {
		old, next := n.StopDeadline, deadline
		if old.GetIsEviction() || deadline.GetIsEviction() {
			next = &apiv1.StopDeadline{Time: earlierDeadline(old, deadline).Time, IsEviction: true}
		}
		change[n.Number] = next
	}
	return change
}

// earlierDeadline takes nil for no deadline.
func earlierDeadline(a, b *apiv1.StopDeadline) *apiv1.StopDeadline {
	if a == nil || b != nil && records.Later(a.Time, b.Time) {
		return b
	}
	return a
}

// NoticeAfter returns the notice that an attempt has after the change; nil if it has none. It never brings the end forward.
func (c StopChange) NoticeAfter(v *state.View, a *apiv1.Attempt, now *timestamppb.Timestamp) *apiv1.Notice {
	own := records.NoticeOf(a)
	if own.GetCause() != records.NoticeDrain || own.Saved {
		return own
	}
	var next *apiv1.StopDeadline
	var cause *apiv1.Node
	isOfChanged := false
	for _, number := range records.NodesOf(a.Placement) {
		n := v.Node(number)
		deadline, isChanged := c[number]
		if !isChanged {
			deadline = n.GetStopDeadline()
		}
		isOfChanged = isOfChanged || isChanged && records.Nanos(n.GetStopDeadline().GetTime()) == records.NoticeEndNs(own)
		if deadline != nil && earlierDeadline(next, deadline) != next && !leavesAlone(a, number) {
			next, cause = deadline, n
		}
	}
	// A new notice would hide that a program is exiting on the signals of this one. A withdrawn notice is kept.
	signalLeadS := max(own.GraceS, v.Job(a.JobId).Spec.WarnSignal.GetLeadS())
	isSignalled := records.Nanos(now) >= records.NoticeEndNs(own)-int64(signalLeadS)*1e9
	switch {
	case !isOfChanged:
		return own
	case next == nil:
		return nil
	case isSignalled || records.Nanos(next.Time) <= records.NoticeEndNs(own):
		return own
	}
	leadS := (records.Nanos(next.Time) - records.Nanos(now) + 1e9 - 1) / 1e9
	return &apiv1.Notice{
		Cause: records.NoticeDrain, Time: &timestamppb.Timestamp{Seconds: next.Time.Seconds - leadS, Nanos: next.Time.Nanos}, LeadS: uint32(leadS),
		Sentence: fmt.Sprintf("node %s is drained: %s", cause.Spec.Name, cause.Reason),
	}
}

// leavesAlone reports whether a node's deadline vacates only its slot in a job with replica groups.
func leavesAlone(a *apiv1.Attempt, node uint32) bool {
	return records.IsVacant(a, node) || slices.ContainsFunc(a.Membership.GetDrains(), func(d *apiv1.DrainDeadline) bool { return d.Node == node })
}

// RecordStopDeadlines follows the drain of nodes, which has given notice where the end comes sooner. A lead of 0 lets jobs finish.
func (m *Manager) RecordStopDeadlines(numbers []uint32, leadS uint32) {
	if m.State.Level() < level.KeptBounds {
		return
	}
	var deadline *apiv1.StopDeadline
	if leadS > 0 {
		end := &timestamppb.Timestamp{Seconds: m.Now().Seconds + int64(leadS), Nanos: m.Now().Nanos}
		deadline = &apiv1.StopDeadline{Time: end, IsEviction: m.Caller().Kind == records.NodeKind}
	}
	var drained []*apiv1.Node
	for _, number := range numbers {
		if n := m.State.Node(number); n.Drain {
			drained = append(drained, n)
		}
	}
	m.changeStopDeadlines(drained, DrainWith(drained, deadline))
}

// LiftStopDeadline is for a node that returns to service.
func (m *Manager) LiftStopDeadline(n *apiv1.Node) {
	m.changeStopDeadlines([]*apiv1.Node{n}, StopChange{n.Number: nil})
}

func (m *Manager) changeStopDeadlines(nodes []*apiv1.Node, change StopChange) {
	isFollowed := map[uint32]bool{} // by job
	for _, n := range nodes {
		if n.StopDeadline == nil {
			continue
		}
		for _, a := range m.LiveAttemptsOn(n.Number) {
			if !isFollowed[a.JobId] {
				isFollowed[a.JobId] = true
				m.followStopDeadlines(a, change)
			}
		}
	}
	for _, n := range nodes {
		if deadline := change[n.Number]; deadline != n.StopDeadline {
			m.ChangeNode(m.State.Node(n.Number), func(n *apiv1.Node) { n.StopDeadline = deadline })
		}
	}
}

// followNotice gives an attempt the notice that a change of deadlines leaves it.
func (m *Manager) followNotice(a *apiv1.Attempt, change StopChange) {
	own := records.NoticeOf(a)
	keepsNotice := func(number uint32) bool {
		_, isChanged := change[number]
		deadline := m.State.Node(number).GetStopDeadline()
		return !isChanged && deadline != nil && records.Nanos(deadline.Time) <= records.NoticeEndNs(own) && !leavesAlone(a, number)
	}
	if own == nil || m.due.AnyOf(a.Placement, keepsNotice) { // NoticeAfter would read all nodes to say the same.
		return
	}
	if notice := change.NoticeAfter(m.View(), a, m.Now()); notice != own {
		m.Withdraw(a)
		if notice != nil {
			m.Give(m.State.Attempt(a.JobId, a.Number), notice)
		}
	}
}

func (m *Manager) followStopDeadlines(a *apiv1.Attempt, change StopChange) {
	m.followNotice(a, change)
	if len(a.Membership.GetDrains()) == 0 {
		return
	}
	var drains []*apiv1.DrainDeadline
	for _, d := range a.Membership.Drains {
		if deadline, isChanged := change[d.Node]; !isChanged {
			drains = append(drains, d)
		} else if deadline != nil {
			drains = append(drains, &apiv1.DrainDeadline{Node: d.Node, Time: deadline.Time})
		}
	}
	m.ChangeMembership(m.State.Attempt(a.JobId, a.Number), func(members *apiv1.NodeMembership) { members.Drains = drains })
}
