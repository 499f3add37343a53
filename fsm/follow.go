package fsm

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/records"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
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

// adjustToNotice lets an attempt that had a notice keep its nodes, or not, as the notice's cause demands.
func adjustToNotice(v *View, a *apiv1.Attempt, class apiv1.FailureClass, f followUp) followUp {
	wouldStop := f.Action == actionFail || f.Action == actionHold
	isRestarted := restarts.IsPending(a) && wouldStop && class != classTimeLimit
	if isRestarted || class == classPreemption && movesInPlace(v, a, f.Action) {
		f.Action, f.Held = actionInPlace, ""
	}
	if f.Action == actionInPlace && staysAway(v, a, class) {
		f.Action = actionFront
	}
	f.requeues = f.Action != actionFail
	return f
}

// decideRecovery decides below level.Diagnoses, when the attempt ends.
func (m *Machine) decideRecovery(job *apiv1.Job, a *apiv1.Attempt, e ending) recovery.Decision {
	decision := recovery.Decide(recovery.Case{
		Spec: job.Spec, Status: job.Status, Settings: m.s.Settings(), Ledger: m.s.Ledger(job.Id), Attempt: a.Number,
		Failure: e.class, Sentence: e.sentence, Started: a.StartTime != nil, RanS: ranS(a, e.at),
		IsInferred: e.class == classHardware && e.fault == 0 && len(a.InfrastructureFaults) > 0,
	})
	decision.Held = m.standardText(decision.Held)
	return decision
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
		m.noteHeldByMuster(s)
	}
}

// reconsiderRecovery decides once more below level.Diagnoses, when a late checkpoint shows that an ended attempt got further.
func (m *Machine) reconsiderRecovery(a *apiv1.Attempt) {
	job := m.s.Job(a.JobId)
	if m.s.Level() >= level.Diagnoses || records.IsLive(a) || a.FinalState != jobPending || job.Status.StalledRestarts == 0 {
		return
	}
	switch a.Failure {
	case classLaunch, classRequeued, classPreemption, classControlPlane:
		return
	}
	f := followUp{requeues: true, Decision: m.decideRecovery(job, a, ending{class: a.Failure, sentence: a.EndSentence, at: a.EndTime})}
	if f.Stalled > 0 {
		return
	}
	if job.Status.Attempt != a.Number { // It has been placed again already.
		m.changeJob(job, func(s *apiv1.JobStatus) { s.StalledRestarts = 0 })
		return
	}
	if f.Action != a.Action {
		next := state.CopyAttempt(a)
		next.Revision = m.rev
		m.recordFollowUp(next, f)
		m.s.PutAttempt(next)
	}
	m.changeJob(job, func(s *apiv1.JobStatus) {
		if a.Action == actionHold {
			s.Held, s.Sentence = 0, a.EndSentence
		}
		m.recordRequeue(s, a.Failure, f)
	})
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
