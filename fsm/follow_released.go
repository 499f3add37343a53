package fsm

import (
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has what released feature levels decide outside the tables of package diagnosis. It is frozen.

// decideRecovery decides below level.Diagnoses, when the attempt ends.
func (m *Machine) decideRecovery(job *apiv1.Job, a *apiv1.Attempt, e ending) recovery.Decision {
	return recovery.Decide(recovery.Case{
		Spec: job.Spec, Status: job.Status, Settings: m.s.Settings(), Ledger: m.s.Ledger(job.Id), Attempt: a.Number,
		Failure: e.class, Sentence: e.sentence, Started: a.StartTime != nil, RanS: ranS(a, e.at),
		IsInferred: e.class == classHardware && e.fault == 0 && len(a.InfrastructureFaults) > 0,
	})
}

// adjustToNotice lets an attempt that had a notice keep its nodes, or not, below level.Diagnoses.
func adjustToNotice(v *View, a *apiv1.Attempt, class apiv1.FailureClass, f followUp) followUp {
	isRequeued := f.Action == actionRequeue || f.Action == actionFront
	evadesDrain := canEvadeDrain(v, a) && isRequeued
	if class == classPreemption && (isResizing(a) || evadesDrain) {
		f.Action, f.Held = actionInPlace, ""
	}
	if f.Action == actionInPlace && staysAway(v, a, class) {
		f.Action = actionFront
	}
	f.requeues = f.Action != actionFail
	return f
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

// recordedAtLevel10 returns the action that level 10 stores with an attempt. After an operator's suspension it differs
// from the one in the diagnosis.
func recordedAtLevel10(a *apiv1.Attempt, diagnosed apiv1.RecoveryAction) apiv1.RecoveryAction {
	if diagnosed == actionInPlace && a.Suspension.GetByOperator() {
		return actionFront
	}
	return diagnosed
}
