package attempts

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FollowUp is what follows on the end of an attempt.
type FollowUp struct {
	// Requeues is set if the job is queued again.
	Requeues bool
	// The rest holds from feature level 3 on.
	recovery.Decision
	// Diagnosis is set from level.Diagnoses on. While it is open, there is no decision yet.
	Diagnosis *apiv1.Diagnosis
}

// decideFollowUp says what follows on an attempt that has its end time and class.
func (m *Manager) decideFollowUp(job *apiv1.Job, a *apiv1.Attempt, e outcome.Ending) FollowUp {
	f := FollowUp{Requeues: outcome.IsRequeued(job.Spec, e)}
	if m.State.Level() < level.Recovery {
		return f
	}
	switch e.Class {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, apiv1.FailureClass_FAILURE_CLASS_CANCELLED:
		return f
	case records.ClassLaunch:
		// It keeps its place and what it is charged with: it has not begun again yet.
		f.Action, f.Stalled = records.ActionRequeue, job.Status.StalledRestarts
	case records.ClassRequeued:
		f.Action = records.ActionRequeue
		if e.IsRestart && !MustReleaseNodes(m.View(), a, e.Class) {
			f.Action = records.ActionInPlace
		}
	default:
		isFinal := e.Cancelled || e.Survived && e.Class == records.ClassHardware
		if !isFinal && m.State.Level() >= level.Diagnoses {
			return m.Diagnoser.DiagnoseAttempt(job, a, e)
		}
		if !isFinal {
			return adjustToNotice(m.View(), a, e.Class, FollowUp{Decision: m.decideRecovery(job, a, e)})
		}
	}
	if !f.Requeues {
		f.Action = records.ActionFail
	}
	return f
}

// RecordFollowUp writes into an ended attempt what follows on it, and for how long its nodes are kept.
func (m *Manager) RecordFollowUp(a *apiv1.Attempt, f FollowUp) {
	a.Action, a.Diagnosis, a.KeepUntil = f.Action, f.Diagnosis, nil
	if f.Action == records.ActionInPlace || diagnosis.IsOpen(f.Diagnosis) {
		from := cmp.Or(f.Diagnosis.GetDeadline(), m.Now())
		keepS := int64(m.State.Settings().KeepNodesS)
		if m.State.Level() >= level.OutlastedOutages { // The wait for a replacement begins after the pause.
			keepS += int64(f.Diagnosis.GetDelayS())
		}
		a.KeepUntil = &timestamppb.Timestamp{Seconds: from.Seconds + keepS, Nanos: from.Nanos}
	}
}

// recordRequeue writes into the status of a job that is queued again how it waits.
func (m *Manager) recordRequeue(s *apiv1.JobStatus, class apiv1.FailureClass, f FollowUp) {
	s.StalledRestarts = f.Stalled
	if f.Diagnosis != nil || class != records.ClassLaunch {
		s.Streak = f.Diagnosis.GetStreak()
	}
	if class != records.ClassLaunch {
		s.Ahead = f.Action == records.ActionFront || f.Action == records.ActionInPlace
	}
	if f.Held != "" {
		s.Held, s.Sentence = records.HeldByUser, f.Held
		if f.Diagnosis.GetSpecialExit() { // The script has asked for this hold.
			s.SpecialExit = true
			return
		}
		m.NoteHeldByMuster(s)
	}
}

// CountRestart counts a restart, when the job leaves the attempt that it follows on. What was never started is not repeated.
func (m *Manager) CountRestart(s *apiv1.JobStatus, a *apiv1.Attempt) {
	if a.StartTime == nil {
		return
	}
	s.Restarts++
	if m.State.Level() >= level.Recovery {
		s.RestartsByClass = recovery.CountRestart(s.RestartsByClass, a.Failure)
	}
}

// MustReleaseNodes reports whether an attempt must not keep its nodes for its job: others get them, or have its CPUs.
func MustReleaseNodes(v *state.View, a *apiv1.Attempt, class apiv1.FailureClass) bool {
	if len(a.Suspension.GetForJobs()) > 0 {
		return true
	}
	if records.IsResizing(a) {
		return false
	}
	if v.Level() >= level.GracePeriods && records.NoticeOf(a).GetCause() == records.NoticePreemption {
		return true // a victim that fails in its grace period
	}
	return v.Level() >= level.Preemption && class == records.ClassPreemption && a.Notice != nil && a.Notice.Cause != apiv1.NoticeCause_NOTICE_CAUSE_DRAIN
}
