//go:build integration

package retention

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func runPython(t *testing.T, args ...string) string {
	t.Helper()
	python := filepath.Join(cmp.Or(os.Getenv("MUSTER_FRAMEWORKS"), "/opt/muster-frameworks"), "pytorch/bin/python")
	if !exists(python) && os.Getenv("CI") != "true" {
		t.Skipf("%s is missing: run .ci/install-frameworks", python)
	}
	home := t.TempDir()
	program := exec.CommandContext(t.Context(), python, append([]string{"-B"}, args...)...)
	program.Env = []string{"PATH=/usr/bin:/bin", "HOME=" + home, "TMPDIR=" + home, "USER=test", "OMP_NUM_THREADS=1", "HF_HUB_OFFLINE=1", "CUDA_VISIBLE_DEVICES="}
	output, err := program.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return string(output)
}

func TestTheRealFrameworksPickTheTargetOfARollback(t *testing.T) {
	t.Parallel()
	root, d := t.TempDir(), &disk{t: t}
	runPython(t, "testdata/pick.py", "save", root)
	for _, dir := range []string{"accelerate/checkpoints", "hpc", "copy", "link"} {
		request := store.Request{Directories: []string{filepath.Join(root, dir)}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
		found, err := store.Scan(t.Context(), request)
		d.check(err)
		var ledger []*apiv1.Checkpoint
		for _, f := range found {
			c := f.Entry()
			c.Origin, c.Fence, c.Abandoned = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN, &apiv1.Fence{Attempt: 1}, c.Step > 2
			ledger = append(ledger, c)
		}
		_, _, err = store.Arrange(t.Context(), request, ledger, store.Rules{})
		d.check(err)
	}
	output := runPython(t, "testdata/pick.py", "load", root)
	for _, want := range []string{"accelerate=2", "hpc=2", "copy=2", "link=2"} {
		if !strings.Contains(output, want) {
			t.Errorf("want %s:\n%s", want, output)
		}
	}
}

func TestRetentionReadsWhatTheRealFrameworksWrite(t *testing.T) {
	root := t.TempDir()
	runPython(t, "testdata/save.py", root)
	for _, c := range []struct{ directory, pattern, left, resume string }{
		{"trainer", "checkpoint-*", "checkpoint-1 checkpoint-4", "checkpoint-4"},
		{"lightning", "*", "epoch=0-step=1.ckpt epoch=3-step=4.ckpt last.ckpt", "last.ckpt"},
		{"optimizer_study", "*", "step-2 step-3", "step-2"},
		{"parts", "*/*", "2/model 2/optim", "2/optim"},
		{"ema", "*", "ckpt_step1.pt ema_step3.safetensors", "ckpt_step1.pt"},
	} {
		t.Run(c.directory, func(t *testing.T) {
			dir := filepath.Join(root, c.directory)
			request := store.Request{Directories: []string{dir}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Keep: 1}
			found, err := store.Scan(t.Context(), request)
			if err != nil {
				t.Fatal(err)
			}
			slices.SortStableFunc(found, func(a, b checkpoint.Found) int { return a.Last.Compare(b.Last) })
			var ledger []*apiv1.Checkpoint
			for _, f := range found {
				ledger = append(ledger, f.Entry())
			}
			if best := checkpoint.Candidates(ledger, nil); len(best) == 0 || best[0].Path != filepath.Join(dir, c.resume) {
				t.Errorf("a job would not resume from %s: %v", c.resume, best)
			}
			var kept *store.KeptError
			if err := store.Remove(t.Context(), request, ledger); !errors.As(err, &kept) {
				t.Fatalf("removing everything: %v", err)
			}
			if got := matching(dir, c.pattern); got != c.left {
				t.Errorf("%q is left, want %q: %v", got, c.left, kept.Reasons)
			}
		})
	}
}
