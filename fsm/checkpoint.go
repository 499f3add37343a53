package fsm

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/planted"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
)

// commitCheckpoint enters a checkpoint that the training code says is complete.
func (m *Machine) commitCheckpoint(c *logv1.CommitCheckpoint) *logv1.Result {
	job, refusal := m.ownedJob(c.Checkpoint.GetJobId())
	if refusal != nil {
		return refused(refusal)
	}
	a, refusal := m.writer(job.Id, c.Checkpoint.Fence)
	if refusal != nil {
		return refused(refusal)
	}
	e := c.Checkpoint // The entry was decoded a moment ago: it belongs to nobody else.
	if e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED {
		e.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	}
	if e.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_UNSPECIFIED {
		e.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	}
	if refusal := checkCheckpoint(e); refusal != nil {
		return refused(refusal)
	}
	m.enterCheckpoint(a, a.Fence, e, true)
	if c.Final {
		m.answerNotice(m.s.Attempt(a.JobId, a.Number))
	}
	return &logv1.Result{Attempt: a.Number}
}

// writer returns the attempt that a fence names if its checkpoints count: it was started, and some node has not accounted for it. What an attempt
// writes after that is the work of something that should be dead. A caller that knows only its attempt's number leaves the rest of the fence out.
func (m *Machine) writer(job uint32, f *apiv1.Fence) (*apiv1.Attempt, *apiv1.ErrorDetail) {
	stale := func(why string, args ...any) *apiv1.ErrorDetail {
		return refuse("FENCE_STALE", jobSubject(job), why, args...)
	}
	a := m.s.Attempt(job, f.GetAttempt())
	switch {
	case a == nil:
		return nil, stale("job %d has no attempt %d; a checkpoint is entered by the attempt that wrote it", job, f.GetAttempt())
	case f.Incarnation != 0 && f.Incarnation != a.Fence.Incarnation, f.Placement != 0 && f.Placement != a.Fence.Placement:
		return nil, staleFence(job, f)
	case a.StartTime == nil:
		return nil, stale("attempt %d of job %d was never started; it cannot have written a checkpoint", a.Number, job)
	case planted.Active(m.faults.AcceptAccounted):
		return a, nil
	case a.State == attemptEnded:
		return nil, stale("attempt %d of job %d is over and accounted for on every node: what is written in its name now is not resumed from", a.Number, job)
	}
	if n := m.s.NodeByName(m.cmd.Principal.VouchedBy); n != nil && slices.Contains(nodesOf(a.Placement), n.Number) && !slices.Contains(a.Unaccounted, n.Number) {
		return nil, stale("attempt %d of job %d is over on node %s: what is written there in its name now is not resumed from", a.Number, job, n.Spec.Name)
	}
	return a, nil
}

// checkCheckpoint checks an entry by itself.
func checkCheckpoint(e *apiv1.Checkpoint) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("CHECKPOINT_INVALID", "checkpoint "+e.Path, sentence, args...)
	}
	complete := e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	switch {
	case e.Path == "" || e.Path[0] != '/':
		return bad("a checkpoint has an absolute path, not %q", e.Path)
	case e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED:
		return bad("nobody says whether the checkpoint %s is complete", e.Path)
	case complete && !validSHA(e.ManifestHash), e.ManifestHash != "" && !validSHA(e.ManifestHash):
		return bad("the manifest hash %q of the checkpoint %s is not a SHA-256 in lower-case hexadecimal", e.ManifestHash, e.Path)
	case e.ModifyTime != nil && e.ModifyTime.CheckValid() != nil:
		return bad("the checkpoint %s was changed at a time that is none", e.Path)
	}
	if refusal := checkText("path", e.Path, maxPathBytes); refusal != nil {
		return refusal
	}
	return checkText("reason", e.Reason, maxNameBytes)
}

// enterCheckpoint enters a checked checkpoint that an attempt reports, under the fence of its writer. committed: the training code
// entered it, not a scan.
func (m *Machine) enterCheckpoint(a *apiv1.Attempt, writer *apiv1.Fence, e *apiv1.Checkpoint, committed bool) {
	e.JobId, e.Fence, e.CommitTime, e.Revision = a.JobId, writer, m.now(), m.rev
	e.Pinned, e.Torn, e.Pruned = false, false, false
	enter := recovery.Enter
	if m.s.Level() >= level.CheckpointOrigins {
		m.attribute(e, committed)
		enter = m.enterAttributed
	}
	next, entered := enter(m.s.Ledger(a.JobId), e)
	if entered == e {
		m.putLedger(a.JobId, next)
		if wrote := m.s.Attempt(a.JobId, writer.Attempt); wrote != nil {
			m.reconsiderRecovery(wrote)
			m.gotFurther(m.s.Attempt(a.JobId, writer.Attempt))
		}
	}
}

// writerOf returns the fence under which an attempt enters what it finds: its own. One that prepares has written nothing: what it finds was left by
// the last one that ran, whose node did not live to tell, or is older than the job.
func (m *Machine) writerOf(a *apiv1.Attempt) *apiv1.Fence {
	for a != nil && a.StartTime == nil {
		a = m.s.Attempt(a.JobId, a.Number-1)
	}
	if a == nil {
		return &apiv1.Fence{Incarnation: m.s.Incarnation()}
	}
	return a.Fence
}

// putLedger stores a job's ledger. The first node of an attempt that prepares looks at what it may resume from.
func (m *Machine) putLedger(job uint32, checkpoints []*apiv1.Checkpoint) {
	m.s.PutLedger(&logv1.Ledger{JobId: job, Revision: m.rev, Checkpoints: checkpoints})
	if a := m.s.Attempt(job, m.s.Job(job).Status.Attempt); a != nil && a.State != attemptEnded {
		m.s.Touch(a.Placement.Groups[0].Nodes[0])
	}
}

// checkpointSeen takes in what the agent of a node found. What comes when the node has accounted for the attempt is history.
func (m *Machine) checkpointSeen(node uint32, line *logv1.TaskReport, seen *logv1.CheckpointSeen) *apiv1.ErrorDetail {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil {
		return nil
	}
	if _, index := holding(a, node); (index < 0 || !slices.Contains(a.Unaccounted, node)) && !planted.Active(m.faults.AcceptAccounted) {
		return nil
	}
	e := seen.Checkpoint
	if e == nil {
		return refuse("REPORT_MALFORMED", jobSubject(line.JobId), "line %d of the journal speaks of no checkpoint", line.JournalId)
	}
	if e.Pruned || e.Torn {
		return m.changeCheckpoint(m.s.Job(line.JobId), e.Path, func(c *apiv1.Checkpoint) {
			c.Pruned, c.Torn = c.Pruned || e.Pruned, c.Torn || e.Torn
		}, e.Pruned)
	}
	if refusal := checkCheckpoint(e); refusal != nil {
		return refusal
	}
	if m.s.Level() >= level.StaleCheckpointReports && a.StartTime != nil && recovery.Overwritten(m.s.Ledger(a.JobId), a.Number, e) {
		return nil
	}
	if m.s.Level() >= level.CheckpointOrigins && !m.reconcileWithCommit(a.JobId, e) {
		return nil
	}
	m.enterCheckpoint(a, m.writerOf(a), e, false)
	return nil
}

// updateCheckpoint pins an entry or takes it out of the choice.
func (m *Machine) updateCheckpoint(op *logv1.UpdateCheckpoint) *logv1.Result {
	r := op.GetRequest()
	job, refusal := m.ownedJob(r.GetJobId())
	if refusal == nil {
		refusal = checkText("reason", r.Reason, maxNameBytes)
	}
	if refusal != nil {
		return refused(refusal)
	}
	var change func(*apiv1.Checkpoint)
	on, prunes := true, false
	switch c := r.Change.(type) {
	case *apiv1.UpdateCheckpointRequest_Pin:
		change = func(e *apiv1.Checkpoint) { e.Pinned = c.Pin }
		if c.Pin {
			refusal = m.mayPin(job.Id, r.Path)
		}
	case *apiv1.UpdateCheckpointRequest_Pruned:
		change, on, prunes = func(e *apiv1.Checkpoint) { e.Pruned, e.Reason = true, cmp.Or(r.Reason, e.Reason) }, c.Pruned, true
	case *apiv1.UpdateCheckpointRequest_Torn:
		change, on = func(e *apiv1.Checkpoint) { e.Torn, e.Reason = true, cmp.Or(r.Reason, e.Reason) }, c.Torn
	default:
		on = false
	}
	if !on {
		return refused(refuse("CHANGE_MISSING", "change", "the request does not say what to do with the checkpoint"))
	}
	if refusal == nil {
		refusal = m.changeCheckpoint(job, r.Path, change, prunes)
	}
	if refusal != nil {
		return refused(refusal)
	}
	return &logv1.Result{}
}

// mayPin refuses one pin too many: a ledger must always have something to forget.
func (m *Machine) mayPin(job uint32, path string) *apiv1.ErrorDetail {
	pinned := 0
	for _, c := range m.s.Ledger(job) {
		if c.Pinned && c.Path != path {
			pinned++
		}
	}
	if pinned >= recovery.MaxPinned {
		return refuse("TOO_MANY", jobSubject(job), "job %d has %d pinned checkpoints, which is the most it can have; unpin one first", job, pinned)
	}
	return nil
}

// changeCheckpoint changes the entry of a path. The one that a job would resume from is not pruned while the job can go on.
func (m *Machine) changeCheckpoint(job *apiv1.Job, path string, change func(*apiv1.Checkpoint), prunes bool) *apiv1.ErrorDetail {
	ledger := m.s.Ledger(job.Id)
	at := recovery.Find(ledger, path)
	if at < 0 {
		return refuse("CHECKPOINT_UNKNOWN", "checkpoint "+path, "job %d has no checkpoint %s in its ledger", job.Id, path)
	}
	if prunes && !state.Ended(job.Status.State) && ledger[at] == recovery.Newest(ledger) {
		return refuse("CHECKPOINT_NEEDED", "checkpoint "+path, "%s is the newest complete checkpoint of job %d, which has not ended: it would begin again from there", path, job.Id)
	}
	m.putChangedLedger(job, recovery.Change(ledger, at, func(c *apiv1.Checkpoint) {
		change(c)
		c.Revision = m.rev
	}))
	return nil
}

// resumePoint takes in what the first node found when it looked at the checkpoints again, and chooses what an attempt resumes from: the best that is
// left, also if it was entered after that look. It returns nil if there is none.
func (m *Machine) resumePoint(job *apiv1.Job, r *logv1.ResumeCheck) (*apiv1.ResumePoint, *apiv1.ErrorDetail) {
	ledger := m.s.Ledger(job.Id)
	if path := r.GetPath(); path != "" && recovery.Find(ledger, path) < 0 {
		return nil, refuse("CHECKPOINT_UNKNOWN", "checkpoint "+path, "job %d has no checkpoint %s in its ledger; look at those that it has", job.Id, path)
	}
	torn := false
	for i, path := range r.GetTorn() {
		at := recovery.Find(ledger, path)
		if at < 0 || ledger[at].Torn || planted.Active(m.faults.ResumeTorn) {
			continue
		}
		torn = true
		ledger = recovery.Change(ledger, at, func(c *apiv1.Checkpoint) {
			c.Torn, c.Revision = true, m.rev
			if i < len(r.Reasons) && len(r.Reasons[i]) <= maxNameBytes {
				c.Reason = r.Reasons[i]
			}
		})
	}
	if torn {
		m.putChangedLedger(job, ledger)
		ledger = m.s.Ledger(job.Id)
	}
	best := checkpoint.Candidates(ledger, job.Spec.Checkpoint)
	if len(best) == 0 {
		return nil, nil
	}
	return checkpoint.Point(best[0]), nil
}
