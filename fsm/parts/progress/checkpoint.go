package progress

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/resumecheck"
)

// CommitCheckpoint enters a checkpoint that the training code says is complete.
func (m *Manager) CommitCheckpoint(c *logv1.CommitCheckpoint) *logv1.Result {
	job, refusal := access.OwnedJob(m.Tx, c.Checkpoint.GetJobId())
	if refusal != nil {
		return txn.Refused(refusal)
	}
	a, refusal := m.writer(job.Id, c.Checkpoint.Fence)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	e := c.Checkpoint // The entry was decoded a moment ago: it belongs to nobody else.
	if e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED {
		e.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	}
	if e.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_UNSPECIFIED {
		e.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	}
	if refusal := ledger.CheckEntry(e); refusal != nil {
		return txn.Refused(refusal)
	}
	m.EnterCheckpoint(a, a.Fence, e, true)
	if c.Final {
		m.answerNotice(m.State.Attempt(a.JobId, a.Number))
	}
	return &logv1.Result{Attempt: a.Number}
}

// writer returns the attempt that a fence names if its checkpoints count: it was started, and some node has not accounted for it. What an attempt
// writes after that is the work of something that should be dead. A caller that knows only its attempt's number leaves the rest of the fence out.
func (m *Manager) writer(job uint32, f *apiv1.Fence) (*apiv1.Attempt, *apiv1.ErrorDetail) {
	stale := func(why string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("FENCE_STALE", txn.JobSubject(job), why, args...)
	}
	a := m.State.Attempt(job, f.GetAttempt())
	switch {
	case a == nil:
		return nil, stale("job %d has no attempt %d; a checkpoint is recorded by the attempt that wrote it", job, f.GetAttempt())
	case f.Incarnation != 0 && f.Incarnation != a.Fence.Incarnation, f.Placement != 0 && !isToken(a, f.Placement):
		return nil, store.RefuseStaleFence(job, f)
	case a.StartTime == nil:
		return nil, stale("attempt %d of job %d was never started; it cannot have written a checkpoint", a.Number, job)
	case a.State == records.AttemptEnded:
		return nil, stale("attempt %d of job %d has ended and was cleaned up on every node: its later checkpoints are not used", a.Number, job)
	}
	if n := m.State.NodeByName(m.Caller().VouchedBy); n != nil && hasRunOn(a, n) && !slices.Contains(a.Unaccounted, n.Number) {
		return nil, stale("attempt %d of job %d has ended on node %s: its later checkpoints from that node are not used", a.Number, job, n.Spec.Name)
	}
	return a, nil
}

// hasRunOn reports whether a node is in an attempt's placement, or has failed out of it.
func hasRunOn(a *apiv1.Attempt, n *apiv1.Node) bool {
	hasLeft := slices.ContainsFunc(a.Membership.GetChanges(), func(c *apiv1.NodeChange) bool { return c.Node == n.Spec.Name })
	return hasLeft || slices.Contains(records.NodesOf(a.Placement), n.Number)
}

// EnterCheckpoint enters a checked checkpoint that an attempt reports, under the fence of its writer. committed: the training code
// entered it, not a scan.
func (m *Manager) EnterCheckpoint(a *apiv1.Attempt, writer *apiv1.Fence, e *apiv1.Checkpoint, committed bool) {
	if !ledger.Enter(m.Tx, a.JobId, writer, e, committed) {
		return
	}
	if wrote := m.State.Attempt(a.JobId, writer.Attempt); wrote != nil {
		if wrote.State == records.AttemptEnded { // Its node was lost before it could report this save.
			failures.SkipStaleStages(m.Tx, wrote)
		}
		m.Attempts.ReconsiderRecovery(wrote)
		m.Attempts.NoteProgress(m.State.Attempt(a.JobId, writer.Attempt))
		m.noteSave(m.State.Attempt(a.JobId, writer.Attempt), e)
	}
	m.noteWeights(e)
	m.Submit.ReviewEvaluations(a.JobId)
}

// checkpointSeen takes in what the agent of a node found. What comes when the node has accounted for the attempt is history.
func (m *Manager) checkpointSeen(node uint32, line *logv1.TaskReport, seen *logv1.CheckpointSeen) *apiv1.ErrorDetail {
	a := m.AttemptOf(line.JobId, line.Fence)
	if a == nil {
		return nil
	}
	if _, index := records.HeldOn(a, node); index < 0 || !slices.Contains(a.Unaccounted, node) {
		return nil
	}
	e := seen.Checkpoint
	if e == nil {
		return txn.Refuse("REPORT_MALFORMED", txn.JobSubject(line.JobId), "line %d of the journal speaks of no checkpoint", line.JournalId)
	}
	if seen.Copied { // never below level.SoundResumes
		ledger.RecordCopy(m.Tx, line.JobId, e)
		m.holdIfStartedOver(a, resumes.JudgeFailedCopy(m.View(), a))
		return nil
	}
	if ledger.RecordMove(m.Tx, line.JobId, seen) {
		return nil
	}
	if e.Pruned || e.Torn {
		defer m.Submit.ReviewEvaluations(line.JobId)
		mayRefuse := e.Pruned && !ledger.HasVanished(m.View(), line.JobId, e)
		return ledger.ChangeEntry(m.Tx, m.State.Job(line.JobId), e.Path, func(c *apiv1.Checkpoint) {
			c.Pruned, c.Torn = c.Pruned || e.Pruned, c.Torn || e.Torn
		}, mayRefuse)
	}
	if refusal := ledger.CheckEntry(e); refusal != nil {
		return refusal
	}
	if m.State.Level() >= level.StaleCheckpointReports && a.StartTime != nil && recovery.Overwritten(m.State.Ledger(a.JobId), a.Number, e) {
		return nil
	}
	if m.State.Level() >= level.CheckpointOrigins && !ledger.ReconcileWithCommit(m.View(), a.JobId, e) {
		return nil
	}
	m.EnterCheckpoint(a, ledger.WriterOf(m.View(), a), e, false)
	return nil
}

// ResumePoint takes in what the first node found when it looked at the checkpoints again, and chooses what an attempt resumes from: the best that is
// left, also if it was entered after that look. It returns nil if there is none.
func (m *Manager) ResumePoint(job *apiv1.Job, r *logv1.ResumeCheck) (*apiv1.ResumePoint, *apiv1.ErrorDetail) {
	entries := m.State.Ledger(job.Id)
	if path := r.GetPath(); path != "" && recovery.Find(entries, path) < 0 {
		return nil, txn.Refuse("CHECKPOINT_UNKNOWN", "checkpoint "+path, "job %d has no checkpoint %s in its ledger; look at those that it has", job.Id, path)
	}
	torn := false
	for i, path := range r.GetTorn() {
		at := recovery.Find(entries, path)
		if at < 0 || entries[at].Torn {
			continue
		}
		torn = true
		entries = recovery.Change(entries, at, func(c *apiv1.Checkpoint) {
			c.Torn, c.Revision = true, m.Revision
			if i < len(r.Reasons) && len(r.Reasons[i]) <= bounds.MaxNameBytes {
				c.Reason = r.Reasons[i]
			}
		})
	}
	if torn {
		ledger.PutChanged(m.Tx, job, entries)
		entries = m.State.Ledger(job.Id)
	}
	best := checkpoint.Candidates(entries, job.Spec.Checkpoint)
	if len(best) == 0 {
		return nil, nil
	}
	return checkpoint.Point(best[0]), nil
}

// answerNotice takes in that an attempt has saved everything.
func (m *Manager) answerNotice(a *apiv1.Attempt) {
	if n := records.NoticeOf(a); n != nil && !n.Saved && records.IsLive(a) {
		n = notices.CopyNotice(n)
		n.Saved = true
		m.Notices.ChangeNotice(a, n)
	} else if n == nil && a.State == records.AttemptRunning && records.IsNearTimeLimit(a, m.Now()) {
		m.Attempts.Finish(a, outcome.Ending{Class: records.ClassTimeLimit, Message: "it has made its last save before its time limit"})
	}
}

// isToken reports whether some node may have tasks of an attempt under a placement number.
func isToken(a *apiv1.Attempt, placement uint32) bool {
	isJoined := func(j *apiv1.JoinedNode) bool { return j.Placement == placement }
	return placement == a.Fence.Placement || slices.ContainsFunc(a.Membership.GetJoined(), isJoined)
}

// noteUnusedCheckpoint tells a job that it has started from nothing beside a checkpoint.
func (m *Manager) noteUnusedCheckpoint(a *apiv1.Attempt, step uint64) {
	if a.GetState() != records.AttemptRunning || a.UnusedCheckpointStep != nil {
		return
	}
	if m.State.Level() >= level.OwnSaves && ledger.IsNeighborsStep(m.View(), m.State.Job(a.JobId), step) {
		return
	}
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.UnusedCheckpointStep = &step })
	m.Notices.WriteWarning(m.State.Job(a.JobId), resumecheck.DescribeUnused(step))
}
