package checkpoint

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// IsSound reports whether the training is known not to have diverged before it saved a checkpoint, by its weights or by a later loss.
func IsSound(c *apiv1.Checkpoint) bool {
	isFinite := c.GetWeights() == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE
	return isFinite || c.GetFiniteLossFollowed() && !hasDiverged(c)
}

func hasDiverged(c *apiv1.Checkpoint) bool {
	return c.GetWeights() == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
}

// keepNewestSound keeps each sound save of a run that no sound one replaces (G9). The steps are given lowest first.
func keepNewestSound(steps [][]*save) {
	var newer []*save
	for _, parts := range slices.Backward(steps) {
		sound := slices.DeleteFunc(slices.Clone(parts), func(s *save) bool { return !IsSound(s.entry) })
		for _, s := range sound {
			if !slices.ContainsFunc(newer, func(n *save) bool { return n.replaces(s) }) {
				s.kept = cmp.Or(s.kept, "it is the newest of its series that is known to be sound")
			}
		}
		newer = append(newer, sound...)
	}
}
