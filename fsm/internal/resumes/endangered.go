package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// JudgeFailedCopy returns the cause and the remedy if an attempt has started over, and is going to overwrite a save of which no
// copy could be made; otherwise nothing. No entry has a kept copy below level.SoundResumes.
func JudgeFailedCopy(v *state.View, a *apiv1.Attempt) string {
	isUnprotected := func(c *apiv1.Checkpoint) bool {
		isResumePoint := c.Path == a.Resume.GetPath() && c.ManifestHash == a.Resume.GetManifestHash()
		return isResumePoint && c.KeptCopy != nil && c.KeptCopy.AsidePath == "" && !checkpoint.IsNumbered(c)
	}
	if !hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_EARLIER) || !slices.ContainsFunc(v.Ledger(a.JobId), isUnprotected) {
		return ""
	}
	return fmt.Sprintf("held: its program did not resume from step %d and would overwrite that save, which Muster could not copy "+
		"(muster checkpoint list %d says why); %s, or let it go on with: muster release %[2]d", a.Resume.Step, a.JobId, loadAdvice)
}
