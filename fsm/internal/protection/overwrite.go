package protection

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// counterInName is a number that may change with each save, such as a date. That of resnet50.pt is part of a word.
var counterInName = lazyregexp.New(`(^|[-_=.])\d+($|[-_.])`)

// WarnOfOverwriting adds a risk and its remedy to the answer about saves, if each save replaces the job's only
// checkpoint. The answer stays yes, because the job survives other failures. p may be nil.
func WarnOfOverwriting(p *apiv1.Protection, ledger []*apiv1.Checkpoint) {
	for _, c := range p.GetChecks() {
		if c.Question == saves && c.Answer == apiv1.ProtectionCheck_ANSWER_YES && hasOneFixedPath(ledger) {
			c.Message += "; but each save replaces the only checkpoint, so a crash during a save or a NaN can lose the whole run"
			c.Remedy = "put the step into the checkpoint's name, keep at least three, and load the newest"
		}
	}
}

// hasOneFixedPath reports whether the job has one training state, under a name that its next save will have too.
func hasOneFixedPath(ledger []*apiv1.Checkpoint) bool {
	states := slices.DeleteFunc(slices.Clone(ledger), func(c *apiv1.Checkpoint) bool {
		return c.Excluded || c.Pruned || c.WeightsOnly || c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN
	})
	if len(states) != 1 {
		return false
	}
	hasStepInPath := checkpoint.Series(states)[0] != states[0].Path
	return !hasStepInPath && !counterInName.MatchString(path.Base(states[0].Path))
}
