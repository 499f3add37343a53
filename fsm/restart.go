package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/resumecheck"
)

// This file restarts a job in place on request. The request is recorded in the last attempt, a notice ends that attempt, and the changes
// and the rollback take effect when it has ended on all nodes. Its last saves are in the ledger by then.

const causeRestart = apiv1.NoticeCause_NOTICE_CAUSE_RESTART

// restart takes a request. callersAttempt is 0 unless the job itself asks.
func (m *Machine) restart(job *apiv1.Job, callersAttempt uint32, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	if restarts.IsRepeated(&m.s.View, job.Id, r) {
		return nil
	}
	last := m.lastAttempt(job)
	if callersAttempt != 0 && (callersAttempt != last.GetNumber() || last.State == attemptEnded) {
		return txn.Refuse("ATTEMPT_STALE", txn.JobSubject(job.Id), "attempt %d of job %d is over; it cannot restart the job", callersAttempt, job.Id)
	}
	if refusal := restarts.Check(m.tx(), job, last, r); refusal != nil {
		return refusal
	}
	if r.Drill != apiv1.Drill_KIND_UNSPECIFIED {
		return m.startDrill(job, last, r)
	}
	if job.Status.Held != 0 || job.Status.State == jobPending {
		if refusal := m.release(job); refusal != nil {
			return refusal
		}
	}
	job = m.changeJob(m.s.Job(job.Id), func(*apiv1.JobStatus) {}) // Its revision tells a concurrent update that it is out of date.
	requested := restarts.Merge(m.tx(), last.GetRestart(), r)
	if last == nil {
		m.applyRestart(job, requested)
		return nil
	}
	last = m.changeAttempt(last, func(a *apiv1.Attempt) { a.Restart = requested })
	switch {
	case last.State == attemptPreparing:
		m.finishAttempt(last, ending{class: classRequeued, sentence: requested.Message, isRestart: true})
	case last.State == attemptRunning:
		m.announceRestart(last)
	case job.Status.State == jobPending:
		m.settleRestarts(job.Id)
	}
	return nil
}

// RollbackTarget returns the checkpoint to which the change would roll the job back; nil if there is none.
func (c JobChange) RollbackTarget() *apiv1.Checkpoint {
	r := c.Request.GetRestart()
	if r == nil || r.FromStep == nil || restarts.IsRepeated(c.View, c.Job.Id, r) {
		return nil
	}
	return ledger.RollbackTarget(c.View, c.Job, r.GetFromStep())
}

// announceRestart gives notice if a restart is pending. It leaves the notice of a preemption or maintenance alone: the job must not keep
// those nodes.
func (m *Machine) announceRestart(a *apiv1.Attempt) {
	cause := NoticeOf(a).GetCause()
	if restarts.IsPending(a) && records.IsLive(a) && cause != causePreemption && cause != apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE {
		m.notice(a, &apiv1.Notice{Cause: causeRestart, Sentence: a.Restart.Message, Time: m.now(), LeadS: a.Restart.GraceS})
	}
}

// settleRestarts carries out the pending restart of a job whose attempts have all ended on all nodes.
func (m *Machine) settleRestarts(id uint32) {
	last := m.lastAttempt(m.s.Job(id))
	if !restarts.IsPending(last) {
		return
	}
	requested := last.Restart
	m.changeAttempt(last, func(a *apiv1.Attempt) {
		a.Restart = &apiv1.RequestedRestart{
			FromStep: requested.FromStep, Message: requested.Message, ApplyTime: m.now(), IdempotencyKeys: requested.IdempotencyKeys, GraceS: requested.GraceS,
		}
	})
	m.applyRestart(m.s.Job(id), requested)
}

// applyRestart changes the specification, which takes over the request's references to blobs, and rolls the ledger back.
func (m *Machine) applyRestart(job *apiv1.Job, requested *apiv1.RequestedRestart) {
	old, changed := job.Spec, restarts.Changed(job.Spec, requested.Pending)
	if recovery := requested.Pending.GetRecovery(); recovery != nil {
		chooseHangDetection(&m.s.View, changed, silence.HasOwnTimeout(&apiv1.JobSpec{Recovery: recovery}))
	}
	for _, a := range slices.Collect(m.s.Attempts(job.Id)) {
		if a.ScriptBlob == "" && changed.ScriptBlob != old.ScriptBlob {
			m.changeAttempt(a, func(a *apiv1.Attempt) { a.ScriptBlob = old.ScriptBlob })
			blobs.Hold(m.tx(), old.ScriptBlob)
		}
	}
	blobs.Hold(m.tx(), changed.ScriptBlob, changed.EnvironmentBlob)
	blobs.Release(m.tx(), old.ScriptBlob, old.EnvironmentBlob, requested.Pending.ScriptBlob, requested.Pending.EnvironmentBlob)
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.ScriptBlob, spec.EnvironmentBlob, spec.Args, spec.CommandLine = changed.ScriptBlob, changed.EnvironmentBlob, changed.Args, changed.CommandLine
		spec.Recovery, spec.Checkpoint, spec.AutomaticRecovery = changed.Recovery, changed.Checkpoint, changed.AutomaticRecovery
		s.Streak, s.StalledRestarts = nil, 0
		forgetRemedies(m.s.Level(), s, requested)
	})
	ledger.FollowOptions(m.tx(), m.s.Job(job.Id))
	if restarts.ChangesCode(requested.Pending) {
		ledger.UnskipForNewCode(m.tx(), m.s.Job(job.Id))
	}
	if changed.Checkpoint.GetAcceptNan() && !old.Checkpoint.GetAcceptNan() { // never below level.SampledWeights
		ledger.UnskipNaN(m.tx(), m.s.Job(job.Id))
	}
	if requested.FromStep != nil {
		ledger.RollBack(m.tx(), m.s.Job(job.Id), requested.GetFromStep(), requested.Message)
	}
}

// noteUnusedCheckpoint tells a job that it has started from nothing beside a checkpoint.
func (m *Machine) noteUnusedCheckpoint(a *apiv1.Attempt, step uint64) {
	if a.GetState() != attemptRunning || a.UnusedCheckpointStep != nil {
		return
	}
	if m.s.Level() >= level.OwnSaves && ledger.IsNeighborsStep(&m.s.View, m.s.Job(a.JobId), step) {
		return
	}
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.UnusedCheckpointStep = &step })
	m.writeWarning(m.s.Job(a.JobId), resumecheck.DescribeUnused(step))
}
