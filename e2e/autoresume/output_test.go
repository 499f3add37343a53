package autoresume

import (
	"strings"
	"testing"
)

// lastRankDiverges trains on the last rank, until its loss becomes NaN after step 3.
const lastRankDiverges = `#!/bin/sh
if [ ${SLURM_PROCID:-0} = $((${SLURM_STEP_NUM_TASKS:-1} - 1)) ]; then
	for step in 1 2 3; do echo "iter $step: loss 2.5"; done
	for step in 4 5 6 7 8; do echo "iter $step: loss nan"; done
fi
sleep 600
`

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
