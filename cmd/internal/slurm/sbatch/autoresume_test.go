package sbatch

import "testing"

func TestOnlyAnOptionOfSrunTurnsAutoResumeOn(t *testing.T) {
	for script, want := range map[string]bool{
		"srun --auto-resume=1 train":                       true,
		"srun -l -N 2 $ARGS \\\n  --auto-resume=1 train":   true,
		"cd run && srun -p gpu --mpi=pmix --auto-resume=1": true,
		"# srun --auto-resume=1 train":                     false,
		"srun python train.py --auto-resume=1":             false,
		"srun -l\n--auto-resume=1":                         false,
		"srun --auto-resume=10 train":                      false,
	} {
		if got := autoResumedStep.MatchString(script); got != want {
			t.Errorf("%q: %t", script, got)
		}
	}
}
