package layout

import (
	"strings"
	"testing"
)

func TestAFileNamedAfterARankIsCompleteOnlyIfNoOtherRankSaves(t *testing.T) {
	for _, c := range []struct {
		files       string
		likelyRanks int
		isComplete  bool
	}{
		{"lora_rank8_step400.pt", 8, true},
		{"ckpt_LoRA-rank=8_step400.pt ckpt_LoRA-rank=16_step400.pt", 0, true},
		{"ckpt_step400_rank0.pt", 1, true},
		{"rank8_step400.pt", 1, true},
		{"ckpt_step300_rank00.pt ckpt_step400_rank00.pt", 8, true},

		{"ckpt_step400_rank0.pt", 0, false},
		{"ckpt_step400_rank0.pt", 2, false},
		{"lora_rank8_step400_rank0.pt", 2, false},
		{"ckpt_step300_rank3.pt ckpt_step400_rank3.pt", 4, false},
		{"ckpt_step300_rank0.pt ckpt_step300_rank1.pt ckpt_step400_rank0.pt", 1, false},
		{"rank0/ckpt_step300_rank0.pt rank0/ckpt_step400_rank0.pt", 2, false},
	} {
		tree := newTree()
		names := strings.Fields(c.files)
		for _, name := range names {
			tree.write(name, saved(pair{"param_groups", "x"}))
		}
		found := tree.look(Options{LikelyRanks: c.likelyRanks})
		if len(found) != len(names) {
			t.Errorf("%s: found %d checkpoints", c.files, len(found))
		}
		for _, f := range found {
			if (f.Verdict == complete) != c.isComplete {
				t.Errorf("%s with %d likely ranks: %s is %s", c.files, c.likelyRanks, f.Path, f.Verdict)
			}
		}
	}
}
