package fsm

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// leavingS is for how long after a notice was taken back an attempt that fails counts as one that made way, in seconds: its program may have been
	// leaving.
	leavingS = 600

	causePreemption = apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION
)

// NoticeOf returns the notice of an attempt that holds, or nil.
func NoticeOf(a *apiv1.Attempt) *apiv1.Notice {
	if a.GetNotice().GetWithdrawTime() != nil {
		return nil
	}
	return a.GetNotice()
}

// left reports whether an attempt that fails now does so because it was told to leave.
func (m *Machine) left(a *apiv1.Attempt) bool {
	n := a.Notice
	return n != nil && (n.WithdrawTime == nil || m.now().Seconds < n.WithdrawTime.Seconds+leavingS)
}

// Waits reports whether a job, or one of its replica groups, waits for nodes, and so may preempt.
func Waits(v *View, id uint32) bool {
	j := v.Job(id)
	if j == nil || j.Status.Held != 0 {
		return false
	}
	if j.Status.State == jobPending {
		return true
	}
	a := v.Attempt(id, j.Status.Attempt)
	hasVacancy := a.GetState() == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && len(a.Membership.GetVacant()) > 0
	return hasVacancy || beginsEarly(j, a)
}

// Enterable returns the reservations in which a job may run: those that it asks for, or else magnetic ones.
func Enterable(v *View, book *reserve.Book, j *apiv1.Job) []string {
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
func (m *Machine) checkVictim(a *apiv1.Attempt, by uint32, suspended bool) *apiv1.ErrorDetail {
	subject := txn.JobSubject(a.JobId)
	if !Waits(&m.s.View, by) {
		return txn.Refuse("PREEMPTION_OVER", subject, "job %d does not wait for nodes; job %d keeps its own", by, a.JobId)
	}
	book := m.reservations.Book(&m.s.View)
	rules := preempt.Of(&m.s.View, book)
	job := m.s.Job(by)
	y := rules.Yield(a)
	switch {
	case rules.Left(job) == 0:
		return txn.Refuse("PREEMPTION_BUDGET", txn.JobSubject(by), "%d GPU-hours of other jobs were preempted for job %d, which has made no progress since; it waits for free nodes",
			job.Status.PreemptedGpuS/3600, by)
	case y == nil || y.Suspends != suspended || !y.To(rules.Outranked(job, y), Enterable(&m.s.View, book, job)):
		return txn.Refuse("PREEMPTION_FORBIDDEN", subject, "job %d cannot be preempted by job %d", a.JobId, by)
	case m.now().Seconds < y.From:
		return txn.Refuse("PREEMPTION_EXEMPT", subject, "job %d cannot be preempted before %s", a.JobId, txn.FormatTime(y.From))
	}
	return nil
}

// checkMadeWay checks that an attempt is still to be ended for a job, and that its time is over.
func (m *Machine) checkMadeWay(a *apiv1.Attempt, c *logv1.EndAttempt) *apiv1.ErrorDetail {
	n := NoticeOf(a)
	switch {
	case n == nil || n.Cause != causePreemption || n.ForJob != c.PreemptedBy || !Waits(&m.s.View, c.PreemptedBy):
		return txn.Refuse("PREEMPTION_OVER", txn.JobSubject(a.JobId), "job %d does not need the nodes of job %d", c.PreemptedBy, a.JobId)
	case !n.Saved && records.Nanos(n.Time)+int64(n.LeadS)*1e9 > m.nowNs():
		return txn.Refuse("PREEMPTION_EARLY", txn.JobSubject(a.JobId), "job %d was given %d s to save, and has not said that it did", a.JobId, n.LeadS)
	}
	return nil
}

// withdrawNotice takes back a notice that the leader gave.
func (m *Machine) withdrawNotice(a *apiv1.Attempt, c *logv1.NoticeAttempt) *logv1.Result {
	n := NoticeOf(a)
	if n != nil && n.Cause == c.Cause && n.ForJob == c.PreemptedBy {
		m.takeBack(a)
	}
	return &logv1.Result{Attempt: a.Number}
}

// takeBack takes an attempt's notice back.
func (m *Machine) takeBack(a *apiv1.Attempt) {
	if m.s.Level() < level.Preemption {
		m.changeNotice(a, nil)
		return
	}
	n := copyNotice(a.Notice)
	n.WithdrawTime = m.now()
	m.changeNotice(a, n)
	m.announceRestart(m.s.Attempt(a.JobId, a.Number))
}

func copyNotice(n *apiv1.Notice) *apiv1.Notice {
	return &apiv1.Notice{Cause: n.Cause, Sentence: n.Sentence, Time: n.Time, LeadS: n.LeadS, Saved: n.Saved, ForJob: n.ForJob, WithdrawTime: n.WithdrawTime,
		GraceS: n.GraceS, Interrupted: n.Interrupted, Leaving: n.Leaving}
}

// madeWay notes for whom an attempt ended that was preempted, and charges that job with what was lost. It returns whether the attempt's job is not to be
// queued again.
func (m *Machine) madeWay(a *apiv1.Attempt, class apiv1.FailureClass) (by uint32, cancelled bool) {
	n := NoticeOf(a)
	if m.s.Level() < level.Preemption || class != classPreemption || n == nil || n.Cause != causePreemption {
		return 0, false
	}
	y := preempt.Of(&m.s.View, m.reservations.Book(&m.s.View)).Yield(a)
	cancelled = y != nil && y.Cancelled && !isResizing(a)
	if job := m.s.Job(n.ForJob); job != nil {
		price := preempt.Price(&m.s.View, a, cancelled, m.now().Seconds)
		m.changeJob(job, func(s *apiv1.JobStatus) { s.PreemptedGpuS = bounds.SaturatingAdd(s.PreemptedGpuS, price) })
	}
	return n.ForJob, cancelled
}

// gotFurther begins a job's budget for preemption anew if an attempt of it made progress. It is called when an attempt saves or ends.
func (m *Machine) gotFurther(a *apiv1.Attempt) {
	m.queueRemedyReview(a)
	job := m.s.Job(a.JobId)
	if job.Status.PreemptedGpuS == 0 || a.StartTime == nil || job.Status.Attempt != a.Number {
		return
	}
	until := cmp.Or(a.EndTime, m.now())
	if recovery.Progressed(recovery.Case{Spec: job.Spec, Status: job.Status, Settings: m.s.Settings(), Ledger: m.s.Ledger(job.Id), Attempt: a.Number,
		Started: true, RanS: ranS(a, until)}) {
		m.changeJob(job, func(s *apiv1.JobStatus) { s.PreemptedGpuS = 0 })
	}
}

// staysAway reports whether an attempt must not keep its nodes for its job: others get them, or have its CPUs.
func staysAway(v *View, a *apiv1.Attempt, class apiv1.FailureClass) bool {
	if len(a.Suspension.GetForJobs()) > 0 {
		return true
	}
	if isResizing(a) {
		return false
	}
	if v.Level() >= level.GracePeriods && NoticeOf(a).GetCause() == causePreemption {
		return true // a victim that fails in its grace period
	}
	return v.Level() >= level.Preemption && class == classPreemption && a.Notice != nil && a.Notice.Cause != apiv1.NoticeCause_NOTICE_CAUSE_DRAIN
}
