package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/internal/records"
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
}

// decideFollowUp says what follows on the end of an attempt.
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
	default:
		if (!e.survived || e.class != classHardware) && !e.cancelled {
			f.Decision = m.decideRecovery(job, a, e)
			if e.class == classPreemption && movesInPlace(&m.s.View, a, f.Action) {
				f.Action, f.Held = actionInPlace, ""
			}
			if f.Action == actionInPlace && staysAway(&m.s.View, a, e.class) {
				f.Action = actionFront
			}
			f.requeues = f.Action != actionFail
			return f
		}
	}
	if !f.requeues {
		f.Action = actionFail
	}
	return f
}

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
	a.Action, a.KeepUntil = f.Action, nil
	if f.Action == actionInPlace {
		a.KeepUntil = &timestamppb.Timestamp{Seconds: m.now().Seconds + int64(m.s.Settings().KeepNodesS), Nanos: m.now().Nanos}
	}
}

// recordRequeue writes into the status of a job that is queued again how it waits.
func recordRequeue(s *apiv1.JobStatus, class apiv1.FailureClass, f followUp) {
	s.StalledRestarts = f.Stalled
	if class != classLaunch {
		s.Ahead = f.Action == actionFront || f.Action == actionInPlace
	}
	if f.Held != "" {
		s.Held, s.Sentence = heldByUser, f.Held
	}
}

// reconsiderRecovery decides once more what follows on an attempt that has ended, when a checkpoint of it came to light that shows that it got further.
func (m *Machine) reconsiderRecovery(a *apiv1.Attempt) {
	job := m.s.Job(a.JobId)
	if records.IsLive(a) || a.FinalState != jobPending || job.Status.StalledRestarts == 0 {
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
		recordRequeue(s, a.Failure, f)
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
