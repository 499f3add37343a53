package evaluations

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// isVerified reports whether a checkpoint is complete, intact, and saved by the job whose ledger has it.
func isVerified(c *apiv1.Checkpoint) bool {
	isOwn := c.Fence.GetAttempt() > 0 && c.Origin != apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN && !c.Excluded
	return isOwn && c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !isLost(c)
}

// isLost reports whether a checkpoint's files are gone, or no longer worth an evaluation.
func isLost(c *apiv1.Checkpoint) bool {
	return c.Pruned || c.Torn || c.Skipped || c.Abandoned || c.AsidePath != "" || ledger.HasDiverged(c)
}

func saveTime(c *apiv1.Checkpoint) int64 { return records.Nanos(checkpoint.Point(c).SaveTime) }

// isRepetition reports whether a checkpoint without a number stands for a save that has been counted.
func isRepetition(entries []*apiv1.Checkpoint, c *apiv1.Checkpoint) bool {
	return slices.ContainsFunc(entries, func(counted *apiv1.Checkpoint) bool {
		if counted.VerifiedNumber == 0 || counted.Step == c.Step {
			return false
		}
		isCopyWithoutStep := c.Step == 0 // An example is last.pt beside step-100.pt.
		wasForgotten := len(entries) >= recovery.MaxEntries && saveTime(counted) > saveTime(c)
		return isCopyWithoutStep || wasForgotten
	})
}

// findOtherPart returns a counted checkpoint that was saved together with c, such as the weights beside the optimizer's
// state, or nil. If another step was saved in between, the two belong to different trainings of one script.
func findOtherPart(entries []*apiv1.Checkpoint, c *apiv1.Checkpoint) *apiv1.Checkpoint {
	for _, part := range entries {
		if part.VerifiedNumber == 0 || c.Step == 0 || part.Step != c.Step || isLost(part) {
			continue
		}
		from, to := min(saveTime(part), saveTime(c)), max(saveTime(part), saveTime(c))
		isBetween := func(other *apiv1.Checkpoint) bool {
			return other.VerifiedNumber > 0 && other.Step != c.Step && from < saveTime(other) && saveTime(other) < to
		}
		if !slices.ContainsFunc(entries, isBetween) {
			return part
		}
	}
	return nil
}

// findUnevaluatedLast returns the position of the last verified checkpoint if no part of it was ever due, or else -1.
func findUnevaluatedLast(entries []*apiv1.Checkpoint) int {
	last, number := -1, uint32(0)
	for i, c := range entries {
		if isVerified(c) && c.VerifiedNumber > number {
			last, number = i, c.VerifiedNumber
		}
	}
	wasDue := func(c *apiv1.Checkpoint) bool { return c.VerifiedNumber == number && c.Evaluation != nil }
	if slices.ContainsFunc(entries, wasDue) {
		return -1
	}
	return last
}
