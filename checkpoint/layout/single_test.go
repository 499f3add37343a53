package layout

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
)

func TestATornFileNamesOnlyACompleteSpare(t *testing.T) {
	state := saved(pair{"param_groups", "x"})
	for kind, spare := range map[string][]byte{"complete": state, "torn": state[:40], "weights": saved(pair{"state_dict", "x"})} {
		for _, isWriting := range []bool{false, true} {
			tree := newTree()
			tree.write("model_best.pth.tar", spare)
			tree.clock = now
			tree.write("checkpoint.pth.tar", state[:40])
			found := tree.look(Options{Writing: isWriting})
			if len(found) != 1 {
				t.Fatalf("%s: found %v", kind, found)
			}
			isNamed := strings.HasSuffix(found[0].Reason, checkpoint.SpareNote+"model_best.pth.tar")
			if isNamed != (kind == "complete") || strings.Contains(found[0].Reason, "still being written") {
				t.Errorf("%s, writing %t: %s", kind, isWriting, found[0].Reason)
			}
		}
	}
}
