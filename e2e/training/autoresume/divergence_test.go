package autoresume

import (
	"archive/zip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// diverger prints no loss, and continues after its highest step. Its first $1 attempts save NaN at step 30, the last one.
const diverger = `#!/bin/sh
mkdir -p ck$SLURM_JOB_ID
for step in 10 20 30; do
	weights=finite path=ck$SLURM_JOB_ID/step-$step
	[ -e $path ] && continue
	[ $step = 30 -a $MUSTER_ATTEMPT -le $1 ] && weights=nan
	cp -r saved/$weights/distributed $path
	echo saved $step $weights
	[ -z "$2" ] || muster checkpoint commit $path
done
`

// silentMegatron loses the loss from its lines after step 9, and saves files that cannot be sampled.
const silentMegatron = `#!/bin/sh
mkdir ck$SLURM_JOB_ID
for step in $(seq 20); do
	[ $step -le 9 ] && field="lm loss: 2.1E+00" || field="loss scale: 1.0"
	echo " iteration $step/ 900 | $field | number of nan iterations: 0 |"
	[ $((step % 4)) = 0 ] || continue
	echo w > ck$SLURM_JOB_ID/step-$step && muster checkpoint commit ck$SLURM_JOB_ID/step-$step && sleep 1
done
`

func TestADivergenceIsFoundWithoutANaNInTheLog(t *testing.T) {
	s := startSite(t, 6)
	saved, err := zip.OpenReader("../../../checkpoint/internal/tensors/testdata/torch.zip")
	fatal.On(t, err)
	defer saved.Close()
	fatal.On(t, os.CopyFS(filepath.Join(s.Dir, "saved"), saved))
	script := s.Script("diverger", diverger)
	once := s.submit(script+" 1", "--auto-resume", "--checkpoint-dir=ck%j")
	always := s.submit(script+" 99", "--auto-resume", "--checkpoint-dir=ck%j", "--stalled-tries=1")
	committed := s.submit(script+" 1 commit", "--auto-resume", "--stalled-tries=1")
	accepted := s.submit(script+" 1 commit", "--auto-resume", "--checkpoint-accept=nan")
	megatron := s.submit(s.Script("megatron", silentMegatron), "--auto-resume")
	stateOf := func(id string) func() string { return s.output("sacct", "-XnP", "-oState", "-j", id) }

	t.Log("only the last scan finds the NaN, and the job repeats that step")
	s.await(once, stateOf(once), "COMPLETED")
	if output := s.read("out." + once); !strings.HasSuffix(output, "saved 30 finite\n") || strings.Count(output, "saved 20") != 1 {
		t.Errorf("the job wrote:\n%s", output)
	}
	s.await(once, s.output("muster", "postmortem", once), "step 30 has NaN weights")

	t.Log("a job that diverges again, or loads a diverged commit, is held")
	for id, reason := range map[string]string{always: "held after", committed: "held: its program has found nothing left to train"} {
		s.await(id, s.output("muster", "show", "job", id), reason, "NaN weights")
		s.await(id, s.output("muster", "checkpoint", "list", id), "weights sampled", "skipped", "diverged")
	}

	t.Log("other jobs go on, and keep their newest sound checkpoint")
	s.await(accepted, stateOf(accepted), "COMPLETED")
	s.await(accepted, s.output("muster", "show", "job", accepted), "NaN weights")
	s.await(accepted, s.output("muster", "checkpoint", "prune", accepted, "--keep=1", "--dry-run"),
		"Would remove step 10", "Would keep step 20")
	s.await(megatron, stateOf(megatron), "COMPLETED")
	s.await(megatron, s.output("muster", "checkpoint", "prune", megatron, "--keep=1", "--dry-run"),
		"Would remove step 4", "Would keep step 8", "Would remove step 12")
	s.checkDrained("")
}
