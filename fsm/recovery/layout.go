package recovery

import (
	"errors"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// checkLayout checks a job's description of its saves. No job has one, nor its format, below level.Policies.
func checkLayout(o *apiv1.CheckpointOptions) error {
	wantsLayout := o.GetFormat() == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED
	switch {
	case o.GetLayout() == nil && wantsLayout:
		return errors.New("the format DESCRIBED needs a layout that describes the saves")
	case o.GetLayout() == nil:
		return nil
	case len(o.Directories) == 0:
		return errors.New("the job describes its saves, but not where they are; add --checkpoint-dir")
	case o.Format != apiv1.CheckpointFormat_CHECKPOINT_FORMAT_UNSPECIFIED && !wantsLayout:
		return errors.New("the job describes its saves, and also names a known format; omit --checkpoint-format")
	}
	return policy.CheckLayout(o.Layout)
}
