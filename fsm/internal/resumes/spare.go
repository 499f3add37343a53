package resumes

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A spare is a save that the ledger does not list, such as model_best.pth.tar. A start from the beginning overwrites it.

// hasSpare reads the text of a reason, so it must decide only the wording of a message.
func hasSpare(c *apiv1.Checkpoint) bool {
	return !c.Pruned && !c.Excluded && strings.Contains(c.Reason, checkpoint.SpareNote)
}

// describeSpare leaves out the paths, which are private.
func describeSpare(job uint32) string {
	return fmt.Sprintf("the newest save is incomplete, but a complete one, which may be much older, lies beside it "+
		"(muster checkpoint list %d names both); copy the complete file to the path of the incomplete one", job)
}

// warnOfUnlisted is for a file that is whole but was skipped. Scans look for a spare only beside a torn file.
func warnOfUnlisted(ledger []*apiv1.Checkpoint) string {
	isSkippedFile := func(c *apiv1.Checkpoint) bool {
		return c.Skipped && c.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE
	}
	if !slices.ContainsFunc(ledger, isSkippedFile) {
		return ""
	}
	return "; first look for a copy such as model_best.pt, which Muster does not list and a new start may overwrite"
}
