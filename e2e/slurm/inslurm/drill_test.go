//go:build integration

package inslurm

import (
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const drilledTraining = `#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1
srun bash -c 'trap stop=1 TERM
for step in $(seq $((MUSTER_CHECKPOINT_STEP + 1)) 9999); do
	sleep 0.3
	last=$stop
	if ((SLURM_PROCID == 0)); then
		echo "step $step loss 0.5"
		if ((step % 10 == 0 || last)); then echo weights >saved-$step; muster checkpoint commit saved-$step --step $step; fi
	fi
	if ((last)); then exit; fi
done'
`

func TestHeavyADrillPassesUnderMusterStart(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3})
	s.copyPrograms()
	s.write("train.sbatch", drilledTraining)
	outer := s.run("sbatch --parsable -N3 --no-kill --wrap 'muster start --dir run.muster train.sbatch'")
	job := s.awaitOutput(outer, `the script is job (\d+)`)[1]
	s.expect(s.run("muster attach run.muster muster drill --yes --wait=2m "+job), "in task 1 of step", "has passed the drill")
	s.expect(s.run("muster attach run.muster scontrol show job "+job), "JobState=RUNNING", "Restarts=2")
}
