//go:build integration

package inslurm

import (
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// evaluatedTraining saves step 1, waits for its score and for the next allocation, and then saves step 2.
const evaluatedTraining = `#!/bin/bash
#SBATCH --nodes=1 --checkpoint-dir=saves --evaluate=evaluate.sh
step=$((MUSTER_CHECKPOINT_STEP + 1))
mkdir -p saves/step-$step && echo weights > saves/step-$step/state
muster checkpoint commit --step $step saves/step-$step
[ $step = 2 ] || sleep 600
`

const evaluation = `#!/bin/bash
#SBATCH --partition=gpu --account=physics
srun echo "step $MUSTER_EVALUATE_STEP" >> scores
`

func TestHeavyEvaluationsContinueInTheNextAllocation(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 2})
	s.copyPrograms()
	s.write("train.sh", evaluatedTraining)
	s.write("evaluate.sh", evaluation)
	const allocate = "sbatch --parsable -N2 --no-kill --wrap 'exec muster start --dir run train.sh'"
	first := s.run(allocate)
	s.await("muster attach run sacct -nX -o jobname%20,state || true", `evaluate.sh +COMPLETED`)
	s.run("scancel " + first)
	s.await("squeue -h | wc -l", "^0$")

	s.expect(s.awaitExit(s.run(allocate), "0"), `the script is job \d+ again`)
	s.expect(s.run("cat scores"), `\Astep 1\nstep 2\z`)
}
