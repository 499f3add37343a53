package ledger

import (
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// CheckEntry checks an entry by itself.
func CheckEntry(e *apiv1.Checkpoint) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("CHECKPOINT_INVALID", "checkpoint "+e.Path, sentence, args...)
	}
	complete := e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	switch {
	case e.Path == "" || e.Path[0] != '/':
		return bad("a checkpoint has an absolute path, not %q", e.Path)
	case e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED:
		return bad("the request does not state whether the checkpoint %s is complete", e.Path)
	case complete && !bounds.IsSHA256(e.ManifestHash), e.ManifestHash != "" && !bounds.IsSHA256(e.ManifestHash):
		return bad("the manifest hash %q of the checkpoint %s is not a SHA-256 in lower-case hexadecimal", e.ManifestHash, e.Path)
	case e.ModifyTime != nil && e.ModifyTime.CheckValid() != nil:
		return bad("the checkpoint %s was changed at a time that is none", e.Path)
	}
	if refusal := bounds.CheckText("path", e.Path, bounds.MaxPathBytes); refusal != nil {
		return refusal
	}
	return bounds.CheckText("reason", e.Reason, bounds.MaxNameBytes)
}

// Enter enters a checked checkpoint under the fence of its writer, and reports whether that changed the ledger.
func Enter(tx txn.Tx, job uint32, writer *apiv1.Fence, e *apiv1.Checkpoint, committed bool) bool {
	e.JobId, e.Fence, e.CommitTime, e.Revision = job, writer, tx.Now(), tx.Revision
	if !admit(tx, e, committed) {
		return false
	}
	e.Pinned, e.Torn, e.Pruned, e.Skipped, e.Abandoned, e.SkipMessage = false, false, false, false, false, ""
	keepAside(tx, e)
	if committed {
		applyLayout(tx.State.Job(job), e)
	} else if tx.State.Level() >= level.UncommittedSaves {
		requireCommit(tx.View(), e)
	}
	keepEvaluation(tx.State.Ledger(job), e)
	if tx.State.Level() >= level.Restarts {
		keepPassedOver(tx.View(), e, committed)
	}
	judgeWeights(tx.View(), e)
	var next []*apiv1.Checkpoint
	var entered *apiv1.Checkpoint
	if tx.State.Level() >= level.CheckpointOrigins {
		attribute(tx, e, committed)
		next, entered = enterAttributed(tx, tx.State.Ledger(job), e)
	} else {
		next, entered = recovery.Enter(tx.State.Ledger(job), e)
	}
	if entered == e {
		putLedger(tx, job, next)
	}
	return entered == e
}

// applyLayout gives a commit the format that a scan gives the same save, so that both are of one series. No job has a layout below
// level.Policies.
func applyLayout(job *apiv1.Job, commit *apiv1.Checkpoint) {
	hasLayout := job.Spec.Checkpoint.GetLayout() != nil && checkpoint.DeclaredAbove(job, commit.Path) != ""
	if hasLayout && commit.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED {
		commit.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED
	}
}

// requireCommit makes a scanned save partial if its program would have committed it. A commit that comes later replaces the entry.
func requireCommit(v *state.View, scanned *apiv1.Checkpoint) {
	if checkpoint.LacksCommit(scanned, v.Ledger(scanned.JobId), v.Job(scanned.JobId).Spec.Checkpoint.GetLayout()) {
		scanned.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
		scanned.Reason = "the job committed the saves before it, but not this one"
	}
}

// WriterOf returns the fence under which an attempt enters what it finds: its own. One that prepares has written nothing: what it finds was left by
// the last one that ran, whose node did not live to tell, or is older than the job.
func WriterOf(v *state.View, a *apiv1.Attempt) *apiv1.Fence {
	for a != nil && a.StartTime == nil {
		a = v.Attempt(a.JobId, a.Number-1)
	}
	if a == nil {
		return &apiv1.Fence{Incarnation: v.Incarnation()}
	}
	return a.Fence
}

// putLedger stores a job's ledger. The first node of an attempt that prepares looks at what it may resume from.
func putLedger(tx txn.Tx, job uint32, checkpoints []*apiv1.Checkpoint) {
	tx.State.PutLedger(&logv1.Ledger{JobId: job, Revision: tx.Revision, Checkpoints: checkpoints})
	if a := tx.State.Attempt(job, tx.State.Job(job).Status.Attempt); a != nil && a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED {
		tx.State.Touch(a.Placement.Groups[0].Nodes[0])
	}
}

// Update pins an entry or takes it out of the choice.
func Update(tx txn.Tx, op *logv1.UpdateCheckpoint) *logv1.Result {
	r := op.GetRequest()
	job, refusal := access.OwnedJob(tx, r.GetJobId())
	if refusal == nil {
		refusal = bounds.CheckText("reason", r.Reason, bounds.MaxNameBytes)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	var change func(*apiv1.Checkpoint)
	path, on, prunes := r.Path, true, false
	switch c := r.Change.(type) {
	case *apiv1.UpdateCheckpointRequest_Pin:
		change = func(e *apiv1.Checkpoint) { e.Pinned = c.Pin }
		if c.Pin {
			refusal = mayPin(tx.View(), job.Id, r.Path)
		}
	case *apiv1.UpdateCheckpointRequest_Pruned:
		change = func(e *apiv1.Checkpoint) { e.Pruned, e.Reason, e.AsidePath = true, cmp.Or(r.Reason, e.Reason), "" }
		on, prunes = c.Pruned, true
	case *apiv1.UpdateCheckpointRequest_Restored:
		path, change = restoration(tx.State.Ledger(job.Id), r.Path)
		on = c.Restored
	case *apiv1.UpdateCheckpointRequest_Torn:
		change, on = func(e *apiv1.Checkpoint) { e.Torn, e.Reason = true, cmp.Or(r.Reason, e.Reason) }, c.Torn
	default:
		on = false
	}
	if !on {
		return txn.Refused(txn.Refuse("CHANGE_MISSING", "change", "the request does not say what to do with the checkpoint"))
	}
	if refusal == nil {
		refusal = ChangeEntry(tx, job, path, change, prunes)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	return &logv1.Result{}
}

// mayPin refuses one pin too many: a ledger must always have something to forget.
func mayPin(v *state.View, job uint32, path string) *apiv1.ErrorDetail {
	pinned := 0
	for _, c := range v.Ledger(job) {
		if c.Pinned && c.Path != path {
			pinned++
		}
	}
	if pinned >= recovery.MaxPinned {
		return txn.Refuse("TOO_MANY", txn.JobSubject(job), "job %d has %d pinned checkpoints, which is the most it can have; unpin one first", job, pinned)
	}
	return nil
}

// HasVanished reports whether a node's report that files are gone holds even for the newest entry. The node reports that only once, and
// the next save may still be settling. But the report may be about an earlier save at that path, and a scan need not recognise a commit.
func HasVanished(v *state.View, job uint32, gone *apiv1.Checkpoint) bool {
	entries := v.Ledger(job)
	at := recovery.Find(entries, gone.Path)
	return v.Level() >= level.VanishedSaves && at >= 0 && entries[at].ManifestHash == gone.ManifestHash && !checkpoint.IsCommitted(entries[at])
}

// ChangeEntry changes the entry of a path. The one that a job would resume from is not pruned while the job can go on.
func ChangeEntry(tx txn.Tx, job *apiv1.Job, path string, change func(*apiv1.Checkpoint), prunes bool) *apiv1.ErrorDetail {
	ledger := tx.State.Ledger(job.Id)
	at := recovery.Find(ledger, path)
	if at < 0 {
		return txn.Refuse("CHECKPOINT_UNKNOWN", "checkpoint "+path, "job %d has no checkpoint %s in its ledger", job.Id, path)
	}
	if prunes && !state.Ended(job.Status.State) && ledger[at] == recovery.Newest(ledger) {
		refusal := txn.Refuse("CHECKPOINT_NEEDED", "checkpoint "+path, "%s is the newest complete checkpoint of job %d, which has not ended and would restart from it", path, job.Id)
		if tx.State.Level() >= level.Restarts {
			refusal.Sentence += fmt.Sprintf("; to resume from an earlier one, run: muster restart %d --from-step STEP", job.Id)
		}
		return refusal
	}
	PutChanged(tx, job, recovery.Change(ledger, at, func(c *apiv1.Checkpoint) {
		change(c)
		c.Revision = tx.Revision
	}))
	return nil
}
