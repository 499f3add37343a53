package retention

import (
	"fmt"
	"testing"

	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func emptyWorld(t *testing.T) *world {
	w := newWorld(t, 0)
	w.root, w.keep = t.TempDir(), 1
	return w
}

func TestTheLastCopyOfAPartOfACheckpointStays(t *testing.T) {
	for extra, want := range map[string]string{
		"ema/model.safetensors": "checkpoint-200 checkpoint-400",
		"critic/state.pt":       "checkpoint-200 checkpoint-400",
		"ema.safetensors":       "checkpoint-200 checkpoint-400",
		"adapter/weights":       "checkpoint-200 checkpoint-400",
		"rng_state_7.pth":       "checkpoint-400",
		"eval_results.json":     "checkpoint-400",
	} {
		w := emptyWorld(t)
		for step := uint64(100); step <= 400; step += 100 {
			dir := fmt.Sprintf("%s/checkpoint-%d", w.root, step)
			if step <= 200 && extra[len(extra)-1] == 's' {
				w.safetensors(dir + "/" + extra)
			} else if step <= 200 {
				w.torchSave(dir + "/" + extra)
			}
			w.trainer(dir, step, "")
		}
		found, err := store.Scan(t.Context(), w.request())
		w.check(err)
		var entries []*apiv1.Checkpoint
		for _, f := range found {
			entries = append(entries, f.Entry())
		}
		w.remove(entries)
		if got := matching(w.root, "*"); got != want {
			t.Errorf("with %s at steps 100 and 200, %s are left, want %s", extra, got, want)
		}
	}
}

func TestANumberedDirectoryOfPartsIsListedLikeANamedOne(t *testing.T) {
	w := emptyWorld(t)
	for _, name := range []string{"100/model.pt", "100/optim.pt", "7/last.pt", "7/model.pt", "step_100/model.pt", "step_100/optim.pt"} {
		w.torchSave(w.root + "/" + name)
	}
	found, err := store.Scan(t.Context(), w.request())
	w.check(err)
	got := ""
	for _, f := range found {
		got += fmt.Sprintf("%s@%d:%t ", f.Path[len(w.root):], f.Step, f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN)
	}
	if want := "/100@100:true /7/last.pt@0:false /step_100@100:true "; got != want {
		t.Errorf("found (path@step:unknown) %s, want %s", got, want)
	}
}
