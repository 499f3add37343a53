package evaluations

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// An evaluation is told a path, at which the training may save again. Its node compares the files when the script has ended, because
// the training's scans see a save only later. The ledger counts too, for a save that was replaced before the job was placed.

// ReplacedMessage says why an evaluation that has exited with 0 does not count.
const ReplacedMessage = "the training saved at the checkpoint's path again before the evaluation ended, so it may have read a later step; " +
	"let the training put the step into the name of each save"

// FindSubject returns the checkpoint that an evaluation job is told to read; nil for other jobs, and if the ledger does not have it.
func FindSubject(v *state.View, job *apiv1.Job) *apiv1.Checkpoint {
	if job.Status.EvaluatedJobId == 0 || v.Level() < level.WholeResults {
		return nil
	}
	entries := v.Ledger(job.Status.EvaluatedJobId)
	at := slices.IndexFunc(entries, func(c *apiv1.Checkpoint) bool { return c.Evaluation.GetJobId() == job.Id })
	if at < 0 {
		return nil
	}
	return modelOrSelf(entries, entries[at])
}

// IsReplaced reports whether the ledger has another save in place of the one that an evaluation job is told to read.
func IsReplaced(v *state.View, job *apiv1.Job) bool {
	training := v.Job(job.Status.EvaluatedJobId)
	if training == nil || v.Level() < level.WholeResults {
		return false
	}
	// Only a job that was requeued after its end has no pin.
	isPinned := slices.Contains(training.Status.VerifiedCheckpoints.GetActiveJobIds(), job.Id)
	mayBeForgotten := !isPinned && len(v.Ledger(training.Id)) >= recovery.MaxEntries
	return !mayBeForgotten && FindSubject(v, job) == nil
}
