package checkpoint

import (
	"fmt"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestRetentionKeepsTheNewestSoundCheckpointAndNoMore(t *testing.T) {
	// One word for each step: finite or NaN weights, a later loss, weights only, torn.
	for steps, removed := range map[string]string{
		"f f f": "step1 step2", "f f - -": "step1 step3", "l l - -": "step1 step3", "f l -": "step1", "- - n n": "step1 step3",
		"f ln n": "step2", "f fw - -": "step3", "f ft - -": "step3", "- - -": "step1 step2",
	} {
		var ledger []*apiv1.Checkpoint
		for i, word := range strings.Fields(steps) {
			has := func(letter string) bool { return strings.Contains(word, letter) }
			c := &apiv1.Checkpoint{Path: fmt.Sprint("/d/step", i+1), Step: uint64(i + 1), Verdict: complete}
			c.FiniteLossFollowed, c.WeightsOnly, c.Torn = has("l"), has("w"), has("t")
			if has("f") {
				c.Weights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE
			} else if has("n") {
				c.Weights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
			}
			ledger = append(ledger, c)
		}
		if got := namesOf(Prunable(ledger, 1)); got != removed {
			t.Errorf("%s: removed %q, want %q", steps, got, removed)
		}
	}
}
