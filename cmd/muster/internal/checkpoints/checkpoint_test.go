package checkpoints

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestACheckpointIsFoundByItsPathOrItsStep(t *testing.T) {
	complete := apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	of := &chosen{job: &apiv1.Job{Id: 17}, ledger: []*apiv1.Checkpoint{
		{Path: "/data/a", Step: 10, Verdict: complete}, {Path: "/data/b", Step: 20, Verdict: complete}, {Path: "/data/c", Step: 20, Verdict: complete, Pruned: true},
	}}
	for name, want := range map[string]string{"/data/a": "/data/a", "/data/../data/b": "/data/b", "10": "/data/a", "20": "/data/b", "30": "", "c": ""} {
		got, err := of.find(name)
		if got.GetPath() != want || want == "" && (err == nil || !strings.Contains(err.Error(), "muster checkpoint list 17")) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	e := &apiv1.Checkpoint{Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL, Pinned: true, Reason: "a shard\nis missing"}
	if got := checkpointState(e, false); got != `partial, pinned (a shard\nis missing)` {
		t.Errorf("%s", got)
	}
}

func TestAnUnknownStepIsNotListedAsZero(t *testing.T) {
	for step, want := range map[uint64]string{0: "-", 7: "7"} {
		if got := checkpointRow(&apiv1.Checkpoint{Step: step}, false)[0]; got != want {
			t.Errorf("step %d is listed as %q", step, got)
		}
	}
}

func TestACommitOutlastsAnOutage(t *testing.T) {
	for name, value := range map[string]string{"SLURM_JOB_ID": "7", "MUSTER_JOB_ID": "7", "MUSTER_ATTEMPT": "1", "MUSTER_TIMEOUT": ""} {
		t.Setenv(name, value)
	}
	a := &cli.App{Socket: filepath.Join(t.TempDir(), "none")}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	commit := checkpointCommit(a)
	commit.SetContext(ctx)
	if err := commit.RunE(commit, []string{t.TempDir()}); err == nil || a.Timeout != 10*time.Minute {
		t.Errorf("the client gets the timeout %s, and returns %v", a.Timeout, err)
	}
}
