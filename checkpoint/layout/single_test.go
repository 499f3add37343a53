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

func TestATornFileHasABackupOnlyIfThatIsCompleteAndNamedAfterIt(t *testing.T) {
	state := saved(pair{"param_groups", "x"})
	for _, c := range []struct {
		name string
		data []byte
		want bool
	}{{"last.pt.bak", state, true}, {"last.pt~", state, true}, {"last.pt.bak", state[:40], false}, {"other.pt.bak", state, false},
		{"last.pt.tmp", state, false}, {"model_best.pt", state, false}} {
		tree := newTree()
		tree.write(c.name, c.data)
		tree.write("last.pt", state[:40])
		if found := tree.look(Options{}); len(found) != 1 || found[0].HasBackup != c.want {
			t.Errorf("beside %s of %d bytes: %+v", c.name, len(c.data), found)
		}
	}
}
