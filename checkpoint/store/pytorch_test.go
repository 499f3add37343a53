//go:build integration

package store

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TestCheckpointsThatPyTorchWrites has them written by the PyTorch that is installed, by torch.save and as a distributed checkpoint, and
// cuts off each of their files in turn: the job goes on from the one before.
func TestCheckpointsThatPyTorchWrites(t *testing.T) {
	const python = "/usr/bin/python3"
	if out, err := exec.Command(python, "-c", "import torch").CombinedOutput(); err != nil {
		t.Skipf("%s has no PyTorch (Debian: apt-get install python3-torch): %s", python, strings.TrimSpace(string(out)))
	}
	dir := shared(t)
	if out, err := exec.Command(python, "testdata/save.py", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	resumes := func(want string) {
		t.Helper()
		found := scan(t, me(dir))
		if best := entries(found); len(best) == 0 || best[0].GetPath() != filepath.Join(dir, want) {
			t.Errorf("not resumed from %s: %+v", want, found)
		}
	}
	want := []checkpoint.Found{
		{Path: "ckpt_100.pt", Step: 100, Verdict: complete, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE},
		{Path: "ckpt_50.pt", Step: 50, Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE},
		{Path: "step-200", Step: 200, Verdict: complete, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN},
		{Path: "step-300", Step: 300, Verdict: complete, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN},
	}
	found := scan(t, me(dir))
	if len(found) != len(want) {
		t.Fatalf("%+v", found)
	}
	for i, w := range want {
		if f := found[i]; f.Path != filepath.Join(dir, w.Path) || f.Step != w.Step || f.Verdict != w.Verdict || f.Format != w.Format {
			t.Errorf("%+v, want %+v", f, w)
		}
	}
	files, err := filepath.Glob(dir + "/step-300/*")
	if err != nil || len(files) < 2 {
		t.Fatal(files, err)
	}
	for _, name := range append(files, dir+"/step-300/.metadata") {
		whole, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range []int{0, 1, len(whole) / 2, len(whole) - 1} {
			write(t, name, string(whole[:n]), time.Minute)
			resumes("step-200")
		}
		write(t, name, string(whole), time.Minute)
	}
	resumes("step-300")
	if os.RemoveAll(dir+"/step-200") != nil || os.Remove(dir+"/step-300/.metadata") != nil {
		t.Fatal("remove")
	}
	resumes("ckpt_100.pt")
}
