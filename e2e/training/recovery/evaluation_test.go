package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// evaluatedTraining saves a step when the test has made its file go-STEP, and requeues itself after step 3.
const evaluatedTraining = `#!/bin/bash
#SBATCH --requeue --checkpoint-dir=saves --checkpoint-keep=1 --evaluate=evaluate.sh --evaluate-backlog=8
for step in $(seq $((MUSTER_CHECKPOINT_STEP + 1)) 6); do
	until [ -e go-$step ]; do sleep 0.05; done
	mkdir -p saves/step-$step && echo weights-$step > saves/step-$step/state
	until muster checkpoint commit --step $step saves/step-$step; do sleep 0.1; done
	touch saved-$step
	if [ $step = 3 ]; then scontrol requeue $SLURM_JOB_ID; sleep 600; fi
done
`

// lateEvaluation reads its checkpoint only when retention would long have removed it.
const lateEvaluation = `#!/bin/bash
#SBATCH --job-name=score --dependency=singleton
until [ -e saved-6 ]; do sleep 0.05; done
echo "$SLURM_JOB_NAME $MUSTER_EVALUATE_JOB_ID $MUSTER_EVALUATE_STEP $(cat "$MUSTER_EVALUATE_PATH/state")" >> scores
`

func TestEachCheckpointIsEvaluatedOnceWhileLeadersDie(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	c.Script("train.sh", evaluatedTraining)
	c.Script("evaluate.sh", lateEvaluation)
	c.Script("large.sh", "#!/bin/sh\n#SBATCH --nodes=9\n")
	for _, script := range []string{"missing.sh", "large.sh", "train.sh"} {
		if got := c.Run(c.Dir, "sbatch", "--evaluate="+script, "train.sh"); got.Code == 0 || !strings.Contains(got.Stderr, "evaluat") {
			t.Fatalf("%s: %+v", script, got)
		}
	}

	id := strings.TrimSpace(c.Must(c.Dir, "sbatch", "--parsable", "train.sh"))
	var want []string
	for step := 1; step <= 6; step++ {
		leader := c.Leader()
		c.Script(fmt.Sprint("go-", step), "")
		if step == 2 || step == 5 {
			c.Dev("kill", leader)
			c.Dev("start", leader)
		}
		c.Eventually(cluster.Slack(time.Minute), "the step is saved", func() bool {
			_, err := os.Stat(filepath.Join(c.Dir, fmt.Sprint("saved-", step)))
			return err == nil
		})
		want = append(want, fmt.Sprintf("score %s %d weights-%[2]d\n", id, step))
	}
	c.Eventually(cluster.Slack(time.Minute), "all jobs end", func() bool { return c.Must(c.Dir, "squeue", "-h") == "" })
	scores, err := os.ReadFile(filepath.Join(c.Dir, "scores"))
	if !slices.Equal(slices.Sorted(strings.Lines(string(scores))), want) {
		t.Errorf("scores (%v):\n%s", err, scores)
	}
	if list := c.Must(c.Dir, "muster", "checkpoint", "list", id); strings.Count(list, "COMPLETED") != 6 {
		t.Error(list)
	}
}

// The evaluation of step 1 reads its file after step 2 was written there, of which only its node can know.
func TestAnEvaluationOfAnOverwrittenSaveDoesNotComplete(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	c.Script("evaluate.sh", `#!/bin/bash
#SBATCH --job-name=score
touch started
until [ -e overwritten ]; do sleep 0.05; done
muster output set read=$(cat "$MUSTER_EVALUATE_PATH")
`)
	c.Script("train.sh", `#!/bin/bash
#SBATCH --checkpoint-dir=saves --evaluate=evaluate.sh
mkdir saves && echo 1 > saves/last && muster checkpoint commit --step 1 saves/last
until [ -e started ]; do sleep 0.05; done
sleep 1 && echo 2 > saves/last && touch overwritten
while [ -n "$(squeue -h -n score)" ]; do sleep 0.1; done
muster checkpoint commit --step 2 saves/last
`)
	id := c.Must(c.Dir, "sbatch", "--parsable", "train.sh")
	c.Eventually(cluster.Slack(time.Minute), "all jobs end", func() bool { return c.Must(c.Dir, "squeue", "-h") == "" })
	if states := c.Must(c.Dir, "sacct", "-XnP", "--name=score", "-o", "state"); !strings.HasPrefix(states, "CANCELLED") || !strings.HasSuffix(states, "\nCOMPLETED") {
		t.Errorf("the evaluations are %q", states)
	}
	if shown := c.Must(c.Dir, "muster", "show", "job", id); !strings.Contains(shown, "1 skipped") {
		t.Error(shown)
	}
}
