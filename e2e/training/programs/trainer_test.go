//go:build integration

package programs

import (
	"path/filepath"
	"testing"
)

// The second save after the NaN would delete the last sound checkpoint.
func TestATrainerThatRotatesItsCheckpointsRecoversFromANaN(t *testing.T) {
	trainThrough(t, trainer, trainer.command+" --save_total_limit=2", nan)
}

// The first training has a seed and a record of its own.
const twoTrainers = `mkdir -p pre
PROBE_DIR=pre srun python train_trainer.py --output_dir=out/pre --seed=7 "$@"
srun python train_trainer.py --output_dir=out/sft "$@"`

func TestTwoTrainersInOneScriptKeepTheirOwnCheckpoints(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name    string
		failure failure
		options []string
	}{
		{"they find them", killDuringSave, nil},
		{"they are handed them", crashBehindTee, []string{"--resume-args=--resume_from_checkpoint {path}"}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			j := newJob(t, startCluster(t, trainer), trainer, "disturbed")
			j.planStop(c.failure.step)
			j.submit(twoTrainers+c.failure.scriptSuffix, append(trainer.options(), c.options...)...)
			j.awaitStop(c.failure.step)
			c.failure.strike(j, c.failure.step)
			j.expectRightWeights()

			runs := readRecord(filepath.Join(j.dir, "pre"))
			if len(runs) != 2 || runs[0].last != lastStep || runs[1] != (run{weights: runs[0].weights}) {
				t.Errorf("the finished first training should keep its weights and train no further, but its runs are %v", runs)
			}
		})
	}
}
