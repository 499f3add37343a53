package autoresume

import (
	"strings"
	"testing"
)

// lastRankDiverges trains on the last rank, until its loss becomes NaN after step 3.
const lastRankDiverges = `#!/bin/sh
if [ ${SLURM_PROCID:-0} = $((${SLURM_STEP_NUM_TASKS:-1} - 1)) ]; then
	for step in 1 2 3; do echo "iter $step: loss 2.5"; done
	for step in 4 5 6 7 8; do echo "iter $step: loss nan"; sleep 1; done
fi
sleep 600
`

func TestOtherRunsLinesLeaveASoundTrainingAlone(t *testing.T) {
	s := startSite(t, 4)
	s.Script("train", `#!/bin/sh
for step in $(seq 20); do echo "step: $step  loss: 2.5"; sleep 0.3; done
`)
	s.Script("diverge", `#!/bin/sh
for step in $(seq 100 3000); do echo "step: $step  loss: nan"; sleep 0.1; done
`)
	s.Script("old.log", `step: 6  loss: 2.5
step: 7  loss: nan
step: 8  loss: nan
Traceback (most recent call last):
  File "train.py", line 4, in <module>
RuntimeError: CUDA error: uncorrectable ECC error encountered
`)
	neighbour := s.submit("./diverge", "-o", "train.log")
	s.await(neighbour, func() string { return s.read("train.log") }, "nan")
	var sound []string
	for _, script := range []string{"cat old.log; sleep 3; ./train", "./train | tee -a train.log", "./train >> train.log"} {
		sound = append(sound, s.submit(script, "--auto-resume"))
	}
	sound = append(sound, s.submit("./train", "--auto-resume", "-o", "train.log"))
	for _, id := range sound {
		s.await(id, s.output("sacct", "-XnP", "-oState,Restarts", "-j", id), "COMPLETED|0")
		if report := s.output("muster", "postmortem", id)(); strings.Contains(report, "ECC") || strings.Contains(report, "diverged") {
			t.Error(report)
		}
	}
}

func TestOutputIsReadWhereverItGoes(t *testing.T) {
	s := startSite(t, 5)
	s.Script("train", lastRankDiverges)
	s.Script("old.log", "step: 900  loss: nan\n")
	const auto = "--progress-pattern=auto"
	var diverged []string
	for _, script := range []string{
		"srun -l -o all.txt ./train",
		"srun -o rank%t.txt ./train",
		"srun ./train >> old.log",
		"srun sh -c './train >> own.$SLURM_PROCID'",
		"./train | tee copy > /dev/null",
	} {
		diverged = append(diverged, s.submit(script, auto, "-N2"))
	}
	for _, id := range diverged {
		s.await(id, s.output("muster", "postmortem", id), "the last good step was 3")
	}

	t.Log("an earlier job's NaN does not count, a likely divergence only warns, and the warning matches no failure pattern")
	sound := s.submit(`exec >> old.log; until muster show job $SLURM_JOB_ID | grep -q "ha[v]e diverged"; do
echo "{'loss': 1.3}"; yes "{'loss': 0.0}" | head -12; sleep 1; done; sleep 2`, auto, "--failure-pattern=NaN")
	burst := s.submit("echo FATAL; yes traceback | head -c 2M", "--failure-pattern=FATAL")
	s.await(sound, s.output("muster", "show", "job", sound), "COMPLETED", "may have diverged")
	s.await(burst, s.output("muster", "postmortem", burst), "matches its failure pattern")

	costly := s.Run(s.Dir, "sbatch", "--wrap=true", "--failure-pattern="+strings.Repeat(".{1,999}", 20))
	if costly.Code == 0 || !strings.Contains(costly.Stderr, "instructions") {
		t.Errorf("a costly pattern was not refused: %+v", costly)
	}
}
