package attempts

import (
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has decisions that only the replay of an old log meets. It is frozen.

// decideRecovery decides below level.Diagnoses, when the attempt ends.
func (m *Manager) decideRecovery(job *apiv1.Job, a *apiv1.Attempt, e outcome.Ending) recovery.Decision {
	return recovery.Decide(recovery.Case{
		Spec: job.Spec, Status: job.Status, Settings: m.State.Settings(), Ledger: m.State.Ledger(job.Id), Attempt: a.Number,
		Failure: e.Class, Sentence: e.Message, Started: a.StartTime != nil, RanS: records.RanS(a, e.At),
		IsInferred: e.Class == records.ClassHardware && e.FaultNode == 0 && len(a.InfrastructureFaults) > 0,
	})
}

// adjustToNotice lets an attempt that had a notice keep its nodes, or not, below level.Diagnoses.
func adjustToNotice(v *state.View, a *apiv1.Attempt, class apiv1.FailureClass, f FollowUp) FollowUp {
	isRequeued := f.Action == records.ActionRequeue || f.Action == records.ActionFront
	evadesDrain := CanEvadeDrain(v, a) && isRequeued
	if class == records.ClassPreemption && (records.IsResizing(a) || evadesDrain) {
		f.Action, f.Held = records.ActionInPlace, ""
	}
	if f.Action == records.ActionInPlace && MustReleaseNodes(v, a, class) {
		f.Action = records.ActionFront
	}
	f.Requeues = f.Action != records.ActionFail
	return f
}

// ReconsiderRecovery decides once more below level.Diagnoses, when a late checkpoint shows that an ended attempt got further.
func (m *Manager) ReconsiderRecovery(a *apiv1.Attempt) {
	job := m.State.Job(a.JobId)
	if m.State.Level() >= level.Diagnoses || records.IsLive(a) || a.FinalState != records.JobPending || job.Status.StalledRestarts == 0 {
		return
	}
	switch a.Failure {
	case records.ClassLaunch, records.ClassRequeued, records.ClassPreemption, records.ClassControlPlane:
		return
	}
	f := FollowUp{Requeues: true, Decision: m.decideRecovery(job, a, outcome.Ending{Class: a.Failure, Message: a.EndSentence, At: a.EndTime})}
	if f.Stalled > 0 {
		return
	}
	if job.Status.Attempt != a.Number { // It has been placed again already.
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.StalledRestarts = 0 })
		return
	}
	if f.Action != a.Action {
		next := state.CopyAttempt(a)
		next.Revision = m.Revision
		m.RecordFollowUp(next, f)
		m.State.PutAttempt(next)
	}
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		if a.Action == records.ActionHold {
			s.Held, s.Sentence = 0, a.EndSentence
		}
		m.recordRequeue(s, a.Failure, f)
	})
}
