package launch

import (
	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/totals"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// StartAttempt starts a prepared attempt with its first step.
func (m *Manager) StartAttempt(c *logv1.StartAttempt) *logv1.Result {
	a := m.AttemptOf(c.JobId, c.Fence)
	if a == nil {
		return txn.Refused(store.RefuseStaleFence(c.JobId, c.Fence))
	}
	if a.State != records.AttemptPreparing {
		return txn.Refused(txn.Refuse("ATTEMPT_NOT_PREPARING", txn.JobSubject(c.JobId), "attempt %d of job %d is not preparing any more", a.Number, c.JobId))
	}
	for before := range m.State.Unconcluded(c.JobId) {
		if before.Number < a.Number {
			return txn.Refused(txn.Refuse("ATTEMPT_UNACCOUNTED", txn.JobSubject(c.JobId),
				"cleanup of attempt %d of job %d is not confirmed on every node", before.Number, c.JobId))
		}
	}
	prepared := UnpackPrepared(a.Placement, c.Prepared, c.Packed)
	if refusal := m.CheckPrepared(txn.JobSubject(c.JobId), a.Placement, prepared); refusal != nil {
		return txn.Refused(refusal)
	}
	for _, u := range a.Unprepared {
		if _, index := records.HeldOn(a, u.Node); index >= 0 {
			return txn.Refused(txn.Refuse("NOT_PREPARED", txn.JobSubject(c.JobId), "a node could not prepare: %s", u.Sentence))
		}
	}
	if m.failUncontainedAttempt(a) {
		return &logv1.Result{Attempt: a.Number}
	}
	next := state.CopyAttempt(a)
	if m.State.Level() >= level.Recovery {
		var refusal *apiv1.ErrorDetail
		if next.Resume, refusal = m.Progress.ResumePoint(m.State.Job(c.JobId), c.Resume); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	next.LocalResume = progress.AcceptLocalResume(m.View(), next, c.LocalResume) // never offered below level.LocalCheckpoints
	if m.Progress.HoldIfCheckpointIsLost(next) {
		return &logv1.Result{Attempt: a.Number}
	}
	next.State, next.Prepared, next.StartTime, next.Revision = records.AttemptRunning, prepared, m.Now(), m.Revision
	limit, mayBeCapped := runs.FirstLimit(m.View(), m.Reservations.Book(m.View()), m.State.Job(c.JobId), next)
	if !mayBeCapped {
		limit.Seconds = m.untilDeadline(m.State.Job(c.JobId), next.TimeLimitS)
	}
	next.TimeLimitS, next.LimitNoticeS = limit.Seconds, attempts.LimitNoticeS(m.View(), m.State.Job(c.JobId), limit)
	next.Watch = progress.StartWatch(m.View(), next)
	m.State.PutAttempt(next)
	hasTimeMin := m.State.Job(c.JobId).Spec.TimeMinS != 0 // never below level.NodeRequests
	job := m.ChangeJob(m.State.Job(c.JobId), func(s *apiv1.JobStatus) {
		s.State, s.StartTime, s.LaunchFailures, s.Ahead = records.JobRunning, m.Now(), 0, false
		s.FailedNode = ""
		if mayBeCapped {
			limit.Show(s)
		} else if hasTimeMin { // The job accepts the limit that its deadline leaves.
			s.TimeLimitS = min(s.TimeLimitS, next.TimeLimitS)
		}
		if failures.ResumesFromProgress(m.View(), next) {
			s.StalledRestarts, s.Streak = 0, nil
		}
		attempts.StorageReached(s, c.Storage)
		s.Preemption = m.Notices.PreemptionAtStart(next)
		s.Reason, s.Sentence = apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, ""
	})
	if id, has := records.FirstStepID(job.Spec.Kind); has {
		if step := m.State.Step(c.JobId, a.Number, id); step != nil && !step.Ending {
			m.runStep(step, StepPrepared(step.Placement, prepared))
		}
	}
	m.Blame.ClearLaunchFailures(records.NodesOf(a.Placement))
	totals.CountRecovery(m.Tx, next)
	incidents.RecordRestart(m.Tx, records.LastStartedBefore(m.View(), next), next)
	if m.State.Level() >= level.TrainingSteps && trainings.CannotBeToldApart(m.View(), next) {
		m.Notices.Warn(m.State.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_SEVERAL_TRAININGS, progress.SeveralTrainingsMessage)
	}
	m.Progress.WarnOfBadSave(next)
	if missed := progress.DescribeMissedLocal(m.View(), next); missed != "" && c.LocalResume == nil {
		m.Notices.Warn(m.State.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_MISSED_LOCAL_CHECKPOINT, missed)
	}
	m.TouchPlacement(a.Placement)
	return &logv1.Result{Attempt: a.Number}
}

// CheckPrepared checks that exactly the nodes of a placement are prepared.
func (m *Manager) CheckPrepared(subject string, p *apiv1.Placement, prepared []*apiv1.PreparedNode) *apiv1.ErrorDetail {
	nodes := records.NodesOf(p)
	ready := make(map[uint32]bool, len(prepared))
	for _, n := range prepared {
		ready[n.Node] = true
	}
	for _, n := range nodes {
		if !ready[n] {
			return txn.Refuse("NOT_PREPARED", subject, "node %s has not prepared; nothing starts before every node has", m.State.Node(n).Spec.Name)
		}
	}
	if len(prepared) != len(nodes) {
		return txn.Refuse("NOT_PREPARED", subject, "%d nodes are said to be prepared; there are %d", len(prepared), len(nodes))
	}
	return nil
}

// StepPrepared picks the reports of a step's nodes, in the order given.
func StepPrepared(p *apiv1.Placement, prepared []*apiv1.PreparedNode) []*apiv1.PreparedNode {
	nodes := records.NodesOf(p)
	if len(nodes) == len(prepared) {
		return prepared
	}
	var own []*apiv1.PreparedNode
	isOwn := records.SetOf(nodes)
	for _, n := range prepared {
		if isOwn[n.Node] {
			own = append(own, n)
		}
	}
	return own
}

// failUncontainedAttempt ends an attempt if an agent of its first step was replaced, after the placement, by one without
// containers. It reports whether it did.
func (m *Manager) failUncontainedAttempt(a *apiv1.Attempt) bool {
	id, has := records.FirstStepID(m.State.Job(a.JobId).Spec.Kind)
	if !has {
		return false
	}
	refusal := containers.CheckStep(m.View(), m.State.Step(a.JobId, a.Number, id))
	if refusal != nil {
		m.Attempts.Finish(a, outcome.Ending{Class: records.ClassLaunch, Message: refusal.Sentence, Exit: outcome.Exit{Signal: records.LaunchSignal}})
	}
	return refusal != nil
}

// untilDeadline shortens the time limit of an attempt that starts now so that it ends at the deadline.
func (m *Manager) untilDeadline(job *apiv1.Job, limit uint32) uint32 {
	if job.Spec.Deadline == nil {
		return limit
	}
	return uint32(min(max(1, job.Spec.Deadline.Seconds-m.Now().Seconds), int64(limit)))
}
