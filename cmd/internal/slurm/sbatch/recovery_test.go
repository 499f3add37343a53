package sbatch

import (
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestHowAJobSurvivesFailuresIsInItsSpecification(t *testing.T) {
	c := server(t)
	script := "#!/bin/bash\n#SBATCH --requeue --checkpoint-dir=/data/%j --checkpoint-dir=ckpt\n#SBATCH --spares=1 --resume-args=\"--resume {path}\"\ntrue\n"
	got := try(t, c, script, nil, "--spares=2", "--on-failure=user-code:requeue:3", "--checkpoint-format=megatron", "--checkpoint-keep=4", "--hang-timeout=10", "--stalled-tries=5")
	if got.Code != 0 || !strings.Contains(got.Stderr, "sbatch: warning: the script does not pass --resume-args on") {
		t.Fatalf("%+v", got)
	}
	spec := c.Submitted[0].GetSpec()
	p, o := spec.GetRecovery(), spec.GetCheckpoint()
	if !spec.GetRequeue() || !spec.GetAutomaticRecovery() || p.GetSpares() != 2 || p.GetStalledTries() != 5 || p.GetHang().GetTimeoutS() != 600 ||
		len(p.GetRules()) != 1 || p.GetRules()[0].GetTries() != 3 {
		t.Errorf("recovery %v", p)
	}
	if !slices.Equal(o.GetDirectories(), []string{"/data/%j", "/home/user/work/ckpt"}) || !slices.Equal(o.GetResumeArgs(), []string{"--resume", "{path}"}) ||
		o.GetKeep() != 4 || o.GetFormat() != apiv1.CheckpointFormat_CHECKPOINT_FORMAT_MEGATRON {
		t.Errorf("checkpoints %v", o)
	}
	for words, want := range map[string]string{
		"--spares=none":               "--spares=none: use a number of nodes",
		"--no-requeue --spares=1":     "--no-requeue forbids it",
		"--on-failure=hardware:again": "use one of in-place, requeue",
	} {
		if got := try(t, c, "#!/bin/sh\n", nil, strings.Fields(words)...); got.Code == 0 || !strings.Contains(got.Stderr, want) || len(c.Submitted) != 1 {
			t.Errorf("%s: %+v", words, got)
		}
	}
}
