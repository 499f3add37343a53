package ledger

import (
	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// AwaitPredecessor makes a submitted job depend on the end of the job whose run it continues, if it names one.
func AwaitPredecessor(tx txn.Tx, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	id := spec.Checkpoint.GetFromJobId()
	if id == 0 {
		return nil
	}
	switch earlier := tx.State.Job(id); {
	case earlier == nil || earlier.Owner.GetUid() != tx.Caller().Uid:
		return txn.Refuse("JOB_UNKNOWN", "from_job_id", "you have no job %d to continue; for checkpoints of unknown origin, use --checkpoint-accept=older", id)
	case spec.Array != "" || earlier.Status.ArrayJobId != 0:
		return txn.Refuse("SPEC_INVALID", "from_job_id", "--from-job is not for arrays; use --checkpoint-accept=older, and %%a in --checkpoint-dir")
	case state.Ended(earlier.Status.State):
	case spec.AnyDependency && len(spec.Dependencies) > 0:
		return txn.Refuse("SPEC_INVALID", "from_job_id", "the job must wait for the end of job %d, so its dependencies cannot be alternatives; join them with commas", id)
	default:
		spec.Dependencies = append(spec.Dependencies, &apiv1.Dependency{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, JobId: id})
	}
	return nil
}

// Inherit gives a job that has no checkpoints those of the job whose run it continues, if that has ended. They count as shared, so that
// retention keeps them: another job may continue the same run.
func Inherit(tx txn.Tx, job *apiv1.Job) {
	id := job.Spec.Checkpoint.GetFromJobId()
	if id == 0 || job.Status.Attempt > 0 || len(tx.State.Ledger(job.Id)) > 0 || !state.Ended(tx.State.Job(id).GetStatus().GetState()) {
		return
	}
	earlier := tx.State.Job(id)
	var entries []*apiv1.Checkpoint
	for _, c := range tx.State.Ledger(id) {
		if c.Pruned || c.Excluded {
			continue
		}
		e := state.CopyCheckpoint(c)
		e.JobId, e.Fence, e.Revision = job.Id, &apiv1.Fence{Incarnation: tx.State.Incarnation()}, tx.Revision
		e.Origin, e.OtherJobId, e.Shared, e.Pinned = originOwn, id, true, false
		e.VerifiedNumber, e.Evaluation, e.RivalJobId = 0, nil, 0
		e.KeptCopy = nil // It stays the earlier job's, and no other may remove it.
		if checkpoint.IsCommitted(c) {
			e.Origin = originCommitted
		}
		if tx.State.Level() >= level.SoundResumes {
			judgeInherited(job, e, c)
		}
		entries = append(entries, e)
	}
	if len(entries) > 0 {
		PutChanged(tx, job, entries)
		FollowOptions(tx, job)
	}
	if best := recovery.Newest(entries); best != nil {
		markShared(tx, writerOfJob(tx.View(), earlier), job, best)
	}
}

// judgeInherited rejects a diverged save, of which the earlier job may only have been warned. No job that continues the run needs a
// bad save, so it does not count as shared, and the new job may set it aside where the earlier one could have.
func judgeInherited(job *apiv1.Job, e, original *apiv1.Checkpoint) {
	hasRuleToGoOn := policy.Applies(job.Spec) && !policy.Observes(job.Spec) && !policy.Acts(job.Spec, policy.NaNWeights)
	acceptsNaN := job.Spec.Checkpoint.GetAcceptNan() || hasRuleToGoOn
	if HasDiverged(e) && !acceptsNaN && !e.Skipped && !e.Abandoned {
		e.Skipped, e.SkipMessage = true, "its weights have NaN"
	}
	isBad := e.Skipped || e.Abandoned || e.Torn || e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
	wasOwn := (original.Origin == originOwn || original.Origin == originCommitted) && original.Fence.GetAttempt() > 0
	e.Shared = !isBad || !wasOwn || original.Shared
}
