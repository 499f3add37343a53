package desired

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// orderRetention tells the first node of an attempt what to report of checkpoints, and which ones to remove.
func orderRetention(view desiredView, d *nodev1.DesiredAttempt, attempt *apiv1.Attempt) {
	options := d.Job.Spec.GetCheckpoint()
	if options == nil {
		return
	}
	state, hasAllJobs := view.(*fsm.View)
	d.Retention = &nodev1.DesiredRetention{ReportWeightsOnly: hasAllJobs}
	if hasAllJobs && records.OpenRestore(state) != nil {
		return // jobs that the restored state lacks may resume from these checkpoints
	}
	if attempt.Restart != nil && attempt.Restart.FromStep != nil {
		return // the job is about to go back to one of the older checkpoints
	}
	if d.Want != nodev1.WorkState_WORK_STATE_RUNNING || !exceedsKeep(view.Ledger(d.Job.Id), options.Keep) {
		return
	}
	policy := checkpoint.Policy{Keep: options.Keep, Job: d.Job}
	if hasAllJobs {
		policy.Hold = savedBefore(records.LastRestore(state), view.Ledger(d.Job.Id))
	}
	prunable := checkpoint.Removed(checkpoint.Plan(view.Ledger(d.Job.Id), policy))
	if len(prunable) > 0 && hasAllJobs { // looking at the other jobs is worth its cost only now
		prunable = checkpoint.Removed(checkpoint.Plan(ledger.AttributedLedger(state, d.Job), policy))
	}
	if d.Job.Spec.Recovery.GetGroupSize() > 0 || len(d.Job.Spec.Roles) > 0 {
		prunable = withoutGroupsResumePoints(view, d, prunable)
	}
	d.Retention.Prunable = prunable
}

// savedBefore returns the checkpoints whose pins a restore, which may be nil, may have lost. Only `muster checkpoint prune` deletes them.
func savedBefore(restore *logv1.Restore, ledger []*apiv1.Checkpoint) map[string]string {
	if restore == nil {
		return nil
	}
	older := map[string]string{}
	for _, c := range ledger {
		if checkpoint.Point(c).SaveTime.AsTime().Before(restore.Time.AsTime()) {
			older[c.Path] = "it is older than the last restore"
		}
	}
	return older
}

// bestCommitted returns the best checkpoint that a job has committed; nil if there is none. Unlike the others, no scan finds it again
// after a restore.
func bestCommitted(view desiredView, job uint32) *apiv1.Checkpoint {
	ledger := view.Ledger(job)
	if !slices.ContainsFunc(ledger, checkpoint.IsCommitted) {
		return nil
	}
	for _, candidate := range checkpoint.Candidates(ledger, nil) {
		if checkpoint.IsCommitted(candidate) {
			return candidate
		}
	}
	return nil
}

// exceedsKeep reports whether retention may have anything to remove. It spares most Syncs the cost of a plan.
func exceedsKeep(ledger []*apiv1.Checkpoint, keep uint32) bool {
	var present, unprotected uint32
	for _, c := range ledger {
		if c.Pruned || c.Torn || c.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
			continue
		}
		present++
		if !c.Pinned && !c.Shared {
			unprotected++
		}
	}
	return keep > 0 && present > keep && unprotected > 0
}
