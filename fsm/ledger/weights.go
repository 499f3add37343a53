package ledger

import (
	"cmp"
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file records which checkpoints are sound and which have diverged. Below level.SampledWeights no command has weights or a finite
// loss, so that nothing here has an effect.

// HasDiverged reports whether a sample has found NaN in a checkpoint's weights.
func HasDiverged(c *apiv1.Checkpoint) bool {
	return c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
}

// RejectsNaN reports whether NaN weights are a failure of an attempt, which may be nil, and not only worth a warning.
// A restart that accepts them counts at once, because the program saves at its notice.
func RejectsNaN(job *apiv1.Job, a *apiv1.Attempt) bool {
	return policy.Acts(job.Spec, policy.NaNWeights) && !a.GetRestart().GetPending().GetCheckpoint().GetAcceptNan()
}

// judgeWeights gives a checkpoint that is about to be entered what is known of the same files, and skips it if it has diverged.
func judgeWeights(v *state.View, e *apiv1.Checkpoint) {
	entries, known := v.Ledger(e.JobId), &apiv1.Checkpoint{}
	if at := recovery.Find(entries, e.Path); at >= 0 && entries[at].ManifestHash == e.ManifestHash {
		known = entries[at]
	}
	e.Weights, e.FiniteLossFollowed = cmp.Or(e.Weights, known.Weights), known.FiniteLossFollowed
	isNews := HasDiverged(e) && !HasDiverged(known) // The user may have rolled back to it since.
	if isNews && !e.Abandoned && RejectsNaN(v.Job(e.JobId), v.Attempt(e.JobId, e.Fence.GetAttempt())) {
		e.Skipped, e.SkipMessage = true, "its weights have NaN"
	}
}

// IsSavedBy reports whether an attempt has saved a checkpoint itself. Its scans also enter what they find of earlier attempts and other jobs.
func IsSavedBy(a *apiv1.Attempt, c *apiv1.Checkpoint) bool {
	if c.Fence.GetAttempt() != a.Number {
		return false
	}
	isOlder := checkpoint.Point(c).SaveTime.Seconds < a.StartTime.GetSeconds() // Some file systems keep only seconds.
	return c.Origin == originCommitted || c.Origin == originOwn && !isOlder
}

// FindLastIfDiverged returns the job's own last save, if that is skipped for its weights and still at its path.
func FindLastIfDiverged(entries []*apiv1.Checkpoint) *apiv1.Checkpoint {
	for _, c := range slices.Backward(entries) {
		isOwn := c.Origin == originOwn || c.Origin == originCommitted
		switch {
		case !isOwn || c.Pruned || c.Torn || c.AsidePath != "":
		case HasDiverged(c) && c.Skipped && c.FoundDirectory == "":
			return c
		default:
			return nil
		}
	}
	return nil
}

// MarkSound marks the checkpoints that an attempt has saved before its last finite loss.
func MarkSound(tx txn.Tx, a *apiv1.Attempt) {
	if a.FiniteLoss == nil {
		return
	}
	entries, isChanged := tx.State.Ledger(a.JobId), false
	for i, c := range entries {
		isInDoubt := !checkpoint.IsSound(c) && !HasDiverged(c) && !c.Pruned
		if isInDoubt && precedesFiniteLoss(a, c) && !hasNextTrainingBegun(c, entries[i+1:]) {
			entries = recovery.Change(entries, i, func(c *apiv1.Checkpoint) { c.FiniteLossFollowed, c.Revision = true, tx.Revision })
			isChanged = true
		}
	}
	if isChanged {
		putLedger(tx, a.JobId, entries)
	}
}

// precedesFiniteLoss needs both step and time: a checkpoint's number may count epochs, and output may be read long after it was printed.
// A step's own loss proves nothing, because it was computed before the update.
func precedesFiniteLoss(a *apiv1.Attempt, c *apiv1.Checkpoint) bool {
	return IsSavedBy(a, c) && c.Step < a.FiniteLoss.Step && records.Later(a.FiniteLoss.Time, checkpoint.Point(c).SaveTime)
}

// hasNextTrainingBegun reports whether the steps have started anew elsewhere since a checkpoint. The losses are then of another model.
func hasNextTrainingBegun(c *apiv1.Checkpoint, later []*apiv1.Checkpoint) bool {
	return slices.ContainsFunc(later, func(next *apiv1.Checkpoint) bool {
		return next.Step > 0 && next.Step < c.Step && path.Dir(next.Path) != path.Dir(c.Path)
	})
}
