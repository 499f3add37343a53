package fsm

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	actionHold    = apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
	actionFail    = apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
	actionRequeue = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE
	actionFront   = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT
	actionInPlace = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
)

// followUp is what follows on the end of an attempt.
type followUp struct {
	// requeues is set if the job is queued again.
	requeues bool
	// The rest holds from feature level 3 on.
	recovery.Decision
	// diagnosis is set from level.Diagnoses on. While it is open, there is no decision yet.
	diagnosis *apiv1.Diagnosis
}

// decideFollowUp says what follows on an attempt that has its end time and class.
func (m *Machine) decideFollowUp(job *apiv1.Job, a *apiv1.Attempt, e ending) followUp {
	f := followUp{requeues: isRequeued(job.Spec, e)}
	if m.s.Level() < level.Recovery {
		return f
	}
	switch e.class {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, apiv1.FailureClass_FAILURE_CLASS_CANCELLED:
		return f
	case classLaunch:
		// It keeps its place and what it is charged with: it has not begun again yet.
		f.Action, f.Stalled = actionRequeue, job.Status.StalledRestarts
	case classRequeued:
		f.Action = actionRequeue
		if e.isRestart && !staysAway(&m.s.View, a, e.class) {
			f.Action = actionInPlace
		}
	default:
		isFinal := e.cancelled || e.survived && e.class == classHardware
		if !isFinal && m.s.Level() >= level.Diagnoses {
			return m.diagnoseAttempt(job, a, e)
		}
		if !isFinal {
			return adjustToNotice(&m.s.View, a, e.class, followUp{Decision: m.decideRecovery(job, a, e)})
		}
	}
	if !f.requeues {
		f.Action = actionFail
	}
	return f
}

// recordFollowUp writes into an ended attempt what follows on it, and for how long its nodes are kept.
func (m *Machine) recordFollowUp(a *apiv1.Attempt, f followUp) {
	a.Action, a.Diagnosis, a.KeepUntil = f.Action, f.diagnosis, nil
	if f.Action == actionInPlace || diagnosis.IsOpen(f.diagnosis) {
		from := cmp.Or(f.diagnosis.GetDeadline(), m.now())
		keepS := int64(m.s.Settings().KeepNodesS)
		if m.s.Level() >= level.OutlastedOutages { // The wait for a replacement begins after the pause.
			keepS += int64(f.diagnosis.GetDelayS())
		}
		a.KeepUntil = &timestamppb.Timestamp{Seconds: from.Seconds + keepS, Nanos: from.Nanos}
	}
}

// recordRequeue writes into the status of a job that is queued again how it waits.
func (m *Machine) recordRequeue(s *apiv1.JobStatus, class apiv1.FailureClass, f followUp) {
	s.StalledRestarts = f.Stalled
	if f.diagnosis != nil || class != classLaunch {
		s.Streak = f.diagnosis.GetStreak()
	}
	if class != classLaunch {
		s.Ahead = f.Action == actionFront || f.Action == actionInPlace
	}
	if f.Held != "" {
		s.Held, s.Sentence = heldByUser, f.Held
		if f.diagnosis.GetSpecialExit() { // The script has asked for this hold.
			s.SpecialExit = true
			return
		}
		m.noteHeldByMuster(s)
	}
}

// countRestart counts a restart, when the job leaves the attempt that it follows on. What was never started is not repeated.
func (m *Machine) countRestart(s *apiv1.JobStatus, a *apiv1.Attempt) {
	if a.StartTime == nil {
		return
	}
	s.Restarts++
	if m.s.Level() >= level.Recovery {
		s.RestartsByClass = recovery.CountRestart(s.RestartsByClass, a.Failure)
	}
}
