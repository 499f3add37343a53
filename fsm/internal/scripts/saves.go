package scripts

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SavesOf returns an attempt's own saves. It includes torn and deleted saves, which show just as well that a step has trained.
func SavesOf(v *state.View, a *apiv1.Attempt) []*apiv1.Checkpoint {
	return slices.DeleteFunc(slices.Clone(v.Ledger(a.JobId)), func(c *apiv1.Checkpoint) bool {
		mayBeOtherJobs := c.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN || checkpoint.MayBeRivals(c)
		return c.Fence.GetAttempt() != a.Number || mayBeOtherJobs
	})
}

// SavedAt returns the time of a save in nanoseconds.
func SavedAt(c *apiv1.Checkpoint) int64 { return records.Nanos(checkpoint.Point(c).SaveTime) }

// HasBegunBefore reports whether a save's directory had a sound one at some time. Its training has then taken its base earlier.
func HasBegunBefore(v *state.View, save *apiv1.Checkpoint, at int64) bool {
	return slices.ContainsFunc(v.Ledger(save.JobId), func(c *apiv1.Checkpoint) bool {
		return path.Dir(c.Path) == path.Dir(save.Path) && !c.Skipped && !c.Abandoned && SavedAt(c) <= at
	})
}

// HasTornNextStage reports whether the only saves of a training that began after an attempt's resume point are torn,
// and still in sight. They explain a failure better than that point does, and going back would merely undo a
// finished stage.
func HasTornNextStage(v *state.View, a *apiv1.Attempt) bool {
	return v.Level() >= level.SoundResumes && slices.ContainsFunc(v.Ledger(a.JobId), func(c *apiv1.Checkpoint) bool {
		isTorn := c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL && !c.Pruned && c.AsidePath == ""
		mayBeOwn := c.Origin != apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN && c.Fence.GetAttempt() < a.Number
		isFirstOfStage := c.Step > 0 && c.Step != a.Resume.GetStep() && !HasBegunBefore(v, c, SavedAt(c)-1)
		return isTorn && mayBeOwn && SavedAt(c) > records.Nanos(a.Resume.GetSaveTime()) && isFirstOfStage
	})
}
