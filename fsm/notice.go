package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/policy"
)

// progressEveryS is the least time between two records of an attempt's progress in seconds. Every node of a job reports progress.
const progressEveryS = 60

// noticeAttempt tells an attempt that it is about to be ended.
func (m *Machine) noticeAttempt(c *logv1.NoticeAttempt) *logv1.Result {
	a := m.attemptOf(c.JobId, c.Fence)
	switch {
	case a == nil:
		return txn.Refused(staleFence(c.JobId, c.Fence))
	case !records.IsLive(a):
		return txn.Refused(txn.Refuse("ATTEMPT_ENDED", txn.JobSubject(c.JobId), "attempt %d of job %d has ended already", a.Number, c.JobId))
	case c.Withdraw:
		return m.withdrawNotice(a, c)
	case c.Cause == apiv1.NoticeCause_NOTICE_CAUSE_UNSPECIFIED || c.Cause >= causeRestart || c.LeadS > bounds.MaxLeadS:
		return txn.Refused(txn.Refuse("NOTICE_INVALID", txn.JobSubject(c.JobId), "a notice has a cause and comes at most %d s before the end", bounds.MaxLeadS))
	}
	if c.PreemptedBy != 0 {
		if refusal := m.checkVictim(a, c.PreemptedBy, false); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	if refusal := checkLeavingForPreemptor(m.s.Job(a.JobId), a, c.Leaving); refusal != nil {
		return txn.Refused(refusal)
	}
	m.notice(a, &apiv1.Notice{Cause: c.Cause, Sentence: c.Sentence, Time: m.now(), LeadS: c.LeadS, ForJob: c.PreemptedBy, Leaving: c.Leaving})
	return &logv1.Result{Attempt: a.Number}
}

// notice stores a notice. A second one can only bring the end forward: the job counts on the time that it was given.
func (m *Machine) notice(a *apiv1.Attempt, n *apiv1.Notice) {
	if old := NoticeOf(a); old != nil && records.Nanos(old.Time)+int64(old.LeadS)*1e9 <= records.Nanos(n.Time)+int64(n.LeadS)*1e9 {
		return
	}
	n.Saved, n.Interrupted, n.GraceS = NoticeOf(a).GetSaved(), a.Notice.GetInterrupted(), m.graceS(n)
	if n.GraceS > 0 && m.s.Job(a.JobId).Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		a, _ = permit.Action(m.tx(), a, policy.Notice, n.Sentence) // The agents follow the same answer.
	}
	m.changeNotice(a, n)
}

func (m *Machine) changeNotice(a *apiv1.Attempt, n *apiv1.Notice) {
	next := state.CopyAttempt(a)
	next.Notice, next.Revision = n, m.rev
	m.s.PutAttempt(next)
	m.touchAttempt(next)
	m.showPreemption(next)
}

// answerNotice takes in that an attempt has saved everything.
func (m *Machine) answerNotice(a *apiv1.Attempt) {
	if n := NoticeOf(a); n != nil && !n.Saved && records.IsLive(a) {
		n = copyNotice(n)
		n.Saved = true
		m.changeNotice(a, n)
	} else if n == nil && a.State == attemptRunning && isNearTimeLimit(a, m.now()) {
		m.finishAttempt(a, ending{class: classTimeLimit, sentence: "it has made its last save before its time limit"})
	}
}

// endWorkAfter gives notice to everything on a node that is drained.
func (m *Machine) endWorkAfter(n *apiv1.Node, reason string, leadS uint32) {
	for _, a := range m.liveAttemptsOn(n.Number) {
		if m.mayVacate(a, n.Number) {
			m.scheduleVacancy(a, n.Number, leadS)
			continue
		}
		m.notice(a, &apiv1.Notice{Cause: apiv1.NoticeCause_NOTICE_CAUSE_DRAIN, Time: m.now(), LeadS: leadS,
			Sentence: fmt.Sprintf("node %s is drained: %s", n.Spec.Name, reason)})
	}
}

// withdrawNotices takes back the notices of a node that works again, unless another node of the attempt is drained still.
func (m *Machine) withdrawNotices(n *apiv1.Node) {
	m.liftStopDeadline(n)
	for _, a := range m.liveAttemptsOn(n.Number) {
		drained := func(other uint32) bool { return other != n.Number && m.s.Node(other).Drain }
		if NoticeOf(a).GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_DRAIN && !slices.ContainsFunc(records.NodesOf(a.Placement), drained) {
			m.takeBack(a)
		}
		if a = m.s.Attempt(a.JobId, a.Number); len(a.Membership.GetDrains()) > 0 {
			m.changeMembership(a, func(members *apiv1.NodeMembership) { members.Drains = withoutDrainOf(members.Drains, n.Number) })
		}
	}
}

// hung ends an attempt that asked to be ended when it shows no progress any more.
func (m *Machine) hung(node uint32, line *logv1.TaskReport, h *logv1.Hung) *apiv1.ErrorDetail {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil || a.State != attemptRunning || !slices.Contains(a.Unaccounted, node) {
		return nil
	}
	if m.s.Job(line.JobId).Spec.Recovery.GetHang() == nil {
		return txn.Refuse("HANG_NOT_ASKED", txn.JobSubject(line.JobId), "job %d did not ask to be ended when it shows no progress", line.JobId)
	}
	if suspension.Holds(a.Suspension) {
		return nil // Its node says so again if it still hangs when it goes on.
	}
	sentence := h.Sentence
	if sentence == "" || len(sentence) > bounds.MaxNameBytes {
		sentence = fmt.Sprintf("no sign of progress for %d s", h.SilentS)
	}
	a, mayEnd := permit.Action(m.tx(), a, policy.Timeout, sentence)
	if !mayEnd {
		return nil
	}
	if m.s.Level() >= level.HangReports {
		m.inspectHang(a, nil, sentence)
		m.watch(m.s.Attempt(a.JobId, a.Number)).noteTimeout(h.SilentSince)
		return nil
	}
	last := &timestamppb.Timestamp{Seconds: m.now().Seconds - int64(h.SilentS), Nanos: m.now().Nanos}
	m.finishAttempt(a, ending{class: classHang, sentence: sentence, failed: last})
	return nil
}

// progressed records that an attempt makes progress: the first sign, and then one in a minute whatever the nodes of a gang report.
func (m *Machine) progressed(node uint32, line *logv1.TaskReport, p *logv1.Progressed) {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil || a.State != attemptRunning || !slices.Contains(a.Unaccounted, node) {
		return
	}
	m.queueRemedyReview(a)
	m.noteGroupProgress(a, node, p.Step)
	watcher := m.watch(m.s.Attempt(a.JobId, a.Number))
	watcher.hearReport(node, p)
	a = m.s.Attempt(a.JobId, a.Number)
	progress := m.advanceProgress(a.Progress, p.Step)
	if progress == a.Progress && p.LossMicros == nil { // Only one node reports a loss, once a minute.
		return
	}
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.Progress = progress })
	m.sampleProgress(a, p, watcher.hasCounterEnded(p))
	noteRecovery(m, a.JobId, a.Number)
	if m.s.Job(a.JobId).Spec.Recovery.GetHang() != nil { // Its first node judges whether the attempt hangs.
		m.s.Touch(a.Placement.Groups[0].Nodes[0])
	}
}

// advanceProgress returns a record of progress with a new sign, or the old one, which may be nil, if that is recent.
func (m *Machine) advanceProgress(old *apiv1.Progress, step uint64) *apiv1.Progress {
	if old != nil && m.now().Seconds < old.LastTime.Seconds+progressEveryS {
		return old
	}
	return &apiv1.Progress{FirstTime: cmp.Or(old.GetFirstTime(), m.now()), LastTime: m.now(), Step: max(step, old.GetStep())}
}
