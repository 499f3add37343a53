package notices

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// Give stores a notice. A second one can only bring the end forward: the job counts on the time that it was given.
func (m *Manager) Give(a *apiv1.Attempt, n *apiv1.Notice) {
	if old := records.NoticeOf(a); old != nil && records.Nanos(old.Time)+int64(old.LeadS)*1e9 <= records.Nanos(n.Time)+int64(n.LeadS)*1e9 {
		return
	}
	n.Saved, n.Interrupted, n.GraceS = records.NoticeOf(a).GetSaved(), a.Notice.GetInterrupted(), m.graceS(n)
	if n.GraceS > 0 && m.State.Job(a.JobId).Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		a, _ = permit.Action(m.Tx, a, policy.Notice, n.Sentence) // The agents follow the same answer.
	}
	m.ChangeNotice(a, n)
}

// ChangeNotice stores an attempt's notice, which may be nil, and shows it to the nodes and in the job.
func (m *Manager) ChangeNotice(a *apiv1.Attempt, n *apiv1.Notice) {
	next := state.CopyAttempt(a)
	next.Notice, next.Revision = n, m.Revision
	m.State.PutAttempt(next)
	m.TouchAttempt(next)
	m.showPreemption(next)
}

// Withdraw takes an attempt's notice back.
func (m *Manager) Withdraw(a *apiv1.Attempt) {
	if m.State.Level() < level.Preemption {
		m.ChangeNotice(a, nil)
		return
	}
	n := CopyNotice(a.Notice)
	n.WithdrawTime = m.Now()
	m.ChangeNotice(a, n)
	m.AnnounceRestart(m.State.Attempt(a.JobId, a.Number))
}

// CopyNotice returns a copy that may be changed.
func CopyNotice(n *apiv1.Notice) *apiv1.Notice {
	return &apiv1.Notice{Cause: n.Cause, Sentence: n.Sentence, Time: n.Time, LeadS: n.LeadS, Saved: n.Saved, ForJob: n.ForJob, WithdrawTime: n.WithdrawTime,
		GraceS: n.GraceS, Interrupted: n.Interrupted, Leaving: n.Leaving}
}

// AnnounceRestart gives notice if a restart is pending. It leaves the notice of a preemption or maintenance alone: the job must not keep
// those nodes.
func (m *Manager) AnnounceRestart(a *apiv1.Attempt) {
	cause := records.NoticeOf(a).GetCause()
	if restarts.IsPending(a) && records.IsLive(a) && cause != records.NoticePreemption && cause != apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE {
		m.Give(a, &apiv1.Notice{Cause: records.NoticeRestart, Sentence: a.Restart.Message, Time: m.Now(), LeadS: a.Restart.GraceS})
	}
}

// WithdrawOnNode takes back the notices of a node that works again, unless another node of the attempt is drained still.
func (m *Manager) WithdrawOnNode(n *apiv1.Node) {
	m.LiftStopDeadline(n)
	for _, a := range m.LiveAttemptsOn(n.Number) {
		drained := func(other uint32) bool { return other != n.Number && m.State.Node(other).Drain }
		if records.NoticeOf(a).GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_DRAIN && !m.drained.AnyOf(a.Placement, drained) {
			m.Withdraw(a)
		}
		if a = m.State.Attempt(a.JobId, a.Number); len(a.Membership.GetDrains()) > 0 {
			m.ChangeMembership(a, func(members *apiv1.NodeMembership) { members.Drains = WithoutDrainOf(members.Drains, n.Number) })
		}
	}
}

// WithdrawForLeader takes back a notice that the leader gave.
func (m *Manager) WithdrawForLeader(a *apiv1.Attempt, c *logv1.NoticeAttempt) *logv1.Result {
	n := records.NoticeOf(a)
	if n != nil && n.Cause == c.Cause && n.ForJob == c.PreemptedBy {
		m.Withdraw(a)
	}
	return &logv1.Result{Attempt: a.Number}
}

// IsToldToLeave reports whether an attempt that fails now does so because it was told to leave.
func (m *Manager) IsToldToLeave(a *apiv1.Attempt) bool {
	n := a.Notice
	return n != nil && (n.WithdrawTime == nil || m.Now().Seconds < n.WithdrawTime.Seconds+leavingS)
}

// WithoutDrainOf returns a copy of a list without a node's deadline.
func WithoutDrainOf(drains []*apiv1.DrainDeadline, node uint32) []*apiv1.DrainDeadline {
	return slices.DeleteFunc(slices.Clone(drains), func(d *apiv1.DrainDeadline) bool { return d.Node == node })
}

// ScheduleVacancy is the notice of a drain for one node of a job with groups. The leader replaces the node by then, or vacates its slot.
func (m *Manager) ScheduleVacancy(a *apiv1.Attempt, node uint32, leadS uint32) {
	deadline := &timestamppb.Timestamp{Seconds: m.Now().Seconds + int64(leadS), Nanos: m.Now().Nanos}
	if slices.ContainsFunc(a.Membership.GetDrains(), func(d *apiv1.DrainDeadline) bool { return d.Node == node && records.Later(deadline, d.Time) }) {
		return
	}
	m.ChangeMembership(a, func(members *apiv1.NodeMembership) {
		members.Drains = append(WithoutDrainOf(members.Drains, node), &apiv1.DrainDeadline{Node: node, Time: deadline})
	})
}
