package notices

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// leavingS is for how long after a notice was taken back an attempt that fails counts as one that made way, in seconds: its program may have been
// leaving.
const leavingS = 600

// graceS returns how many of the last seconds before a notice's end are its grace period. A drain may be announced days ahead, and the job
// is to go on working until shortly before the end.
func (m *Manager) graceS(n *apiv1.Notice) uint32 {
	switch {
	case m.State.Level() < level.GracePeriods:
		return 0
	case n.Cause == apiv1.NoticeCause_NOTICE_CAUSE_DRAIN:
		return min(n.LeadS, m.State.Settings().GetPreemptGraceS())
	default:
		return n.LeadS
	}
}

// reachedLead reports whether a notice held when its end was at most leadS seconds away.
func (m *Manager) reachedLead(n *apiv1.Notice, leadS uint32) bool {
	heldUntil := m.NowNs()
	if n.WithdrawTime != nil {
		heldUntil = records.Nanos(n.WithdrawTime)
	}
	return heldUntil >= records.NoticeEndNs(n)-int64(leadS)*1e9
}

// mayBeLeaving reports whether a program that ends now may do so because of its attempt's notice. A signal cannot be taken back: after a
// withdrawal the save may still take the whole grace period.
func (m *Manager) mayBeLeaving(a *apiv1.Attempt) bool {
	n := a.Notice
	if n == nil {
		return false
	}
	return m.IsToldToLeave(a) || m.NowNs() < records.Nanos(n.WithdrawTime)+int64(n.GraceS)*1e9
}

// NoteInterrupted records that a step has ended after the SIGTERM of a grace period.
func (m *Manager) NoteInterrupted(a *apiv1.Attempt) {
	if m.State.Level() < level.GracePeriods || !records.IsLive(a) || !m.mayBeLeaving(a) {
		return
	}
	if a.Notice.Interrupted || !m.reachedLead(a.Notice, a.Notice.GraceS) {
		return
	}
	n := CopyNotice(a.Notice)
	n.Interrupted = true
	m.ChangeNotice(a, n)
}

// EndsAsPreempted reports whether a program that ends by itself, with whatever exit code, has been preempted. An exit code of 0 says only that it
// has saved, so the job must not count as completed.
func (m *Manager) EndsAsPreempted(a *apiv1.Attempt, class apiv1.FailureClass) bool {
	n := a.Notice
	if m.State.Level() < level.GracePeriods || n == nil {
		return false
	}
	switch class {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, apiv1.FailureClass_FAILURE_CLASS_USER_CODE, apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY:
	default:
		return false
	}
	if n.Interrupted || records.NoticeOf(a).GetCause() == records.NoticePreemption || restarts.IsPending(a) {
		return true
	}
	if !m.mayBeLeaving(a) {
		return false
	}
	// The notice of a drain, or one that was withdrawn: a job that nothing disturbed has finished its work.
	own := m.State.Job(a.JobId).Spec.WarnSignal
	gotOwnSignal := own != nil && m.reachedLead(n, own.LeadS)
	return n.Saved || gotOwnSignal || m.awaitsStepFromGrace(a)
}

// awaitsStepFromGrace reports whether a step that may have got the SIGTERM of the grace period has not reported its end. The end of the
// script may overtake that report.
func (m *Manager) awaitsStepFromGrace(a *apiv1.Attempt) bool {
	n := a.Notice
	if n.GraceS == 0 || !m.reachedLead(n, n.GraceS) {
		return false
	}
	for step := range records.WithoutServices(m.View(), m.State.LiveSteps(a.JobId, a.Number)) {
		if records.Nanos(step.CreateTime) <= records.NoticeEndNs(n)-int64(n.GraceS)*1e9 {
			return true
		}
	}
	return false
}

// PreemptionAtStart returns the preemption times of an attempt that starts; nil if it cannot be preempted.
func (m *Manager) PreemptionAtStart(a *apiv1.Attempt) *apiv1.PreemptionTimes {
	if m.State.Level() < level.GracePeriods {
		return nil
	}
	var times *apiv1.PreemptionTimes
	if rules := preempt.Of(m.View(), m.Reservations.Book(m.View())); rules.Any() {
		if y := rules.Yield(a); y != nil {
			times = &apiv1.PreemptionTimes{EligibleTime: &timestamppb.Timestamp{Seconds: y.From}}
		}
	}
	return withNotice(times, records.NoticeOf(a))
}

// showPreemption makes the job's status say whether its attempt is selected for preemption.
func (m *Manager) showPreemption(a *apiv1.Attempt) {
	if m.State.Level() < level.GracePeriods {
		return
	}
	job := m.State.Job(a.JobId)
	if times := withNotice(job.Status.Preemption, records.NoticeOf(a)); !proto.Equal(times, job.Status.Preemption) {
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Preemption = times })
	}
}

// withNotice returns preemption times that agree with the notice that holds, or with none.
func withNotice(times *apiv1.PreemptionTimes, n *apiv1.Notice) *apiv1.PreemptionTimes {
	switch {
	case n.GetCause() == records.NoticePreemption:
		end := &timestamppb.Timestamp{Seconds: n.Time.Seconds + int64(n.LeadS), Nanos: n.Time.Nanos}
		return &apiv1.PreemptionTimes{EligibleTime: times.GetEligibleTime(), Time: n.Time, GraceEndTime: end}
	case times.GetEligibleTime() != nil:
		return &apiv1.PreemptionTimes{EligibleTime: times.EligibleTime}
	default:
		return nil
	}
}
