package launch

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Waits reports whether a job, or one of its replica groups, waits for nodes, and so may preempt.
func Waits(v *state.View, id uint32) bool {
	j := v.Job(id)
	if j == nil || j.Status.Held != 0 {
		return false
	}
	if j.Status.State == records.JobPending {
		return true
	}
	a := v.Attempt(id, j.Status.Attempt)
	hasVacancy := a.GetState() == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && len(a.Membership.GetVacant()) > 0
	return hasVacancy || beginsEarly(j, a)
}

// Enterable returns the reservations in which a job may run: those that it asks for, or else magnetic ones.
func Enterable(v *state.View, book *reserve.Book, j *apiv1.Job) []string {
	who := reservations.JobIn(v, j)
	wanted := reservations.WantedReservations(j.Spec)
	if len(wanted) == 0 {
		for _, r := range book.Magnetic() {
			if reserve.Allows(r, who) {
				wanted = append(wanted, r.Name)
			}
		}
		return wanted
	}
	return slices.DeleteFunc(wanted, func(name string) bool {
		r := book.Named(name)
		return r == nil || !reserve.Allows(r, who)
	})
}

// checkVictim checks that an attempt makes way for a job: by being suspended, or by its end.
func (m *Manager) checkVictim(a *apiv1.Attempt, by uint32, suspended bool) *apiv1.ErrorDetail {
	subject := txn.JobSubject(a.JobId)
	if !Waits(m.View(), by) {
		return txn.Refuse("PREEMPTION_OVER", subject, "job %d does not wait for nodes; job %d keeps its own", by, a.JobId)
	}
	book := m.Reservations.Book(m.View())
	rules := preempt.Of(m.View(), book)
	job := m.State.Job(by)
	y := rules.Yield(a)
	switch {
	case rules.Left(job) == 0:
		return txn.Refuse("PREEMPTION_BUDGET", txn.JobSubject(by), "%d GPU-hours of other jobs were preempted for job %d, which has made no progress since; it waits for free nodes",
			job.Status.PreemptedGpuS/3600, by)
	case y == nil || y.Suspends != suspended || !y.To(rules.Outranked(job, y), Enterable(m.View(), book, job)):
		return txn.Refuse("PREEMPTION_FORBIDDEN", subject, "job %d cannot be preempted by job %d", a.JobId, by)
	case m.Now().Seconds < y.From:
		return txn.Refuse("PREEMPTION_EXEMPT", subject, "job %d cannot be preempted before %s", a.JobId, txn.FormatTime(y.From))
	}
	return nil
}

// checkPreemptionDue checks that an attempt is still to be ended for a job, and that its time is over.
func (m *Manager) checkPreemptionDue(a *apiv1.Attempt, c *logv1.EndAttempt) *apiv1.ErrorDetail {
	n := records.NoticeOf(a)
	switch {
	case n == nil || n.Cause != records.NoticePreemption || n.ForJob != c.PreemptedBy || !Waits(m.View(), c.PreemptedBy):
		return txn.Refuse("PREEMPTION_OVER", txn.JobSubject(a.JobId), "job %d does not need the nodes of job %d", c.PreemptedBy, a.JobId)
	case !n.Saved && records.Nanos(n.Time)+int64(n.LeadS)*1e9 > m.NowNs():
		return txn.Refuse("PREEMPTION_EARLY", txn.JobSubject(a.JobId), "job %d was given %d s to save, and has not said that it did", a.JobId, n.LeadS)
	}
	return nil
}

// NoticeAttempt tells an attempt that it is about to be ended.
func (m *Manager) NoticeAttempt(c *logv1.NoticeAttempt) *logv1.Result {
	a := m.AttemptOf(c.JobId, c.Fence)
	switch {
	case a == nil:
		return txn.Refused(store.RefuseStaleFence(c.JobId, c.Fence))
	case !records.IsLive(a):
		return txn.Refused(txn.Refuse("ATTEMPT_ENDED", txn.JobSubject(c.JobId), "attempt %d of job %d has ended already", a.Number, c.JobId))
	case c.Withdraw:
		return m.Notices.WithdrawForLeader(a, c)
	case c.Cause == apiv1.NoticeCause_NOTICE_CAUSE_UNSPECIFIED || c.Cause >= records.NoticeRestart || c.LeadS > bounds.MaxLeadS:
		return txn.Refused(txn.Refuse("NOTICE_INVALID", txn.JobSubject(c.JobId), "a notice has a cause and comes at most %d s before the end", bounds.MaxLeadS))
	}
	if c.PreemptedBy != 0 {
		if refusal := m.checkVictim(a, c.PreemptedBy, false); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	if refusal := checkLeavingForPreemptor(m.State.Job(a.JobId), a, c.Leaving); refusal != nil {
		return txn.Refused(refusal)
	}
	m.Notices.Give(a, &apiv1.Notice{Cause: c.Cause, Sentence: c.Sentence, Time: m.Now(), LeadS: c.LeadS, ForJob: c.PreemptedBy, Leaving: c.Leaving})
	return &logv1.Result{Attempt: a.Number}
}

// checkSuspends checks that the jobs whose CPUs a placement takes are suspended for its job.
func (m *Manager) checkSuspends(p *logv1.Place) *apiv1.ErrorDetail {
	for _, id := range p.Suspends {
		a := m.State.Attempt(id, m.State.Job(id).GetStatus().GetAttempt())
		if a.GetState() != records.AttemptRunning || records.NoticeOf(a) != nil {
			return txn.Refuse("PREEMPTION_OVER", txn.JobSubject(id), "job %d does not run, or is saving before its end; it cannot be suspended", id)
		}
		if refusal := m.checkVictim(a, p.JobId, true); refusal != nil {
			return refusal
		}
	}
	return nil
}

// checkLeavingForPreemptor refuses to take so many nodes from a victim that it could not go on.
func checkLeavingForPreemptor(job *apiv1.Job, a *apiv1.Attempt, leaving []uint32) *apiv1.ErrorDetail {
	leaves := records.SetOf(leaving)
	staying := slices.DeleteFunc(records.NodesOf(a.Placement), func(n uint32) bool { return leaves[n] })
	if len(leaving) > 0 && (!records.IsElastic(job) || len(staying) < int(job.Spec.Resources.GetNodesMin())) {
		return txn.Refuse("NOTICE_INVALID", txn.JobSubject(job.Id), "job %d cannot run on %d nodes", job.Id, len(staying))
	}
	return nil
}

// EndAttempt ends an attempt for a reason that the leader found.
func (m *Manager) EndAttempt(c *logv1.EndAttempt) *logv1.Result {
	a := m.AttemptOf(c.JobId, c.Fence)
	if a == nil {
		return txn.Refused(store.RefuseStaleFence(c.JobId, c.Fence))
	}
	if a.State != records.AttemptPreparing && a.State != records.AttemptRunning {
		return txn.Refused(txn.Refuse("ATTEMPT_ENDED", txn.JobSubject(c.JobId), "attempt %d of job %d has ended already", a.Number, c.JobId))
	}
	if c.Failure == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return txn.Refused(txn.Refuse("FAILURE_MISSING", txn.JobSubject(c.JobId), "an attempt is ended for a reason; none is given"))
	}
	if c.FaultNode != 0 && m.State.Node(c.FaultNode) == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", c.FaultNode), "there is no node with the number %d", c.FaultNode))
	}
	if c.PreemptedBy != 0 {
		if refusal := m.checkPreemptionDue(a, c); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	storage := c.Failure == records.ClassLaunch && attempts.LacksStorage(a, c.FaultNode)
	e := outcome.Ending{Class: c.Failure, Storage: storage, Message: c.Sentence, FaultNode: c.FaultNode, Failed: c.FaultTime}
	if storage && records.IsShortage(m.State.Job(a.JobId).Status.StorageFault) {
		e.FaultNode = 0 // The node has only found the storage full.
	}
	if c.Failure == records.ClassLaunch && !records.IsUnprepared(a, c.FaultNode) && records.HadOutageSince(m.View(), a.PlaceTime) {
		e.IsOutage, e.FaultNode = true, 0 // No node has reported a failure; the launch only took too long.
	}
	_, index := records.HeldOn(a, c.FaultNode)
	switch isNodeFailure := c.FaultNode != 0 && c.Failure == records.ClassHardware; {
	case isNodeFailure && index >= 0:
		m.Attempts.FailNode(a, e)
	case isNodeFailure && a.Membership != nil:
		return txn.Refused(txn.Refuse("PLACEMENT_STALE", txn.JobSubject(c.JobId), "node %d has left attempt %d of job %d", c.FaultNode, a.Number, c.JobId))
	default:
		m.Attempts.Finish(a, e)
	}
	return &logv1.Result{Attempt: a.Number}
}
