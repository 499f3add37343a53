package layout

import (
	"strings"
	"testing"
)

func TestAPlainCounterIsAStepUnlessItNumbersRanksOrData(t *testing.T) {
	for _, c := range []struct{ states, others, found string }{
		{"model_400.pt model_800.pt", "", "model_400.pt model_800.pt"},
		{"checkpoints/0002400.pt", "data/0002400.pt", "checkpoints/0002400.pt"},
		{"model_0.pt model_7.pt model_126.pt model_127.pt", "", ""},
		{"optim_400.pt shard_400.pt", "model_400.pt", ""},
	} {
		tree := newTree()
		for name := range strings.FieldsSeq(c.states) {
			tree.write(name, saved(pair{"param_groups", "x"}))
		}
		for name := range strings.FieldsSeq(c.others) {
			tree.write(name, saved(pair{"state_dict", "x"}))
		}
		var paths []string
		for _, f := range tree.look(Options{}) {
			paths = append(paths, f.Path)
		}
		if got := strings.Join(paths, " "); got != c.found {
			t.Errorf("%s beside %q: found %q, want %q", c.states, c.others, got, c.found)
		}
	}
}
