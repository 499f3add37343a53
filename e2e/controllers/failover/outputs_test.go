package failover

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const producer = `#!/bin/sh
muster output set attempt=$MUSTER_ATTEMPT only$MUSTER_ATTEMPT=yes || exit 3
touch published$SLURM_JOB_ID.$MUSTER_ATTEMPT
while [ ! -e go$SLURM_JOB_ID ]; do sleep 0.01; done
`

const consumer = `#!/bin/sh
stat -c 'mode=%a' $MUSTER_OUTPUTS
echo "script attempt=$MUSTER_OUTPUT_ATTEMPT first=$MUSTER_OUTPUT_ONLY1 second=$MUSTER_OUTPUT_ONLY2"
srun -n1 sh -c 'echo "step attempt=$MUSTER_OUTPUT_ATTEMPT"; cat $MUSTER_OUTPUTS'
`

// What a job published reaches the next stage exactly as the attempt that ended well did it, though an attempt before it published too, and though
// the leader is killed at the moment of success.
func TestTheNextStageGetsWhatTheSuccessfulAttemptPublished(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	first, next := c.Script("producer.sh", producer), c.Script("consumer.sh", consumer)
	published := func(id string, attempt int) {
		c.Eventually(cluster.Slack(30*time.Second), fmt.Sprintf("attempt %d of job %s published", attempt, id), func() bool {
			_, err := os.Stat(filepath.Join(c.Dir, fmt.Sprintf("published%s.%d", id, attempt)))
			return err == nil
		})
	}
	for round := range 3 {
		settle(c)
		id := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", first)
		after := c.Must(c.Dir, "sbatch", "--parsable", "--dependency=afterok:"+id, next)
		published(id, 1)
		c.Must(c.Dir, "scontrol", "requeue", id)
		published(id, 2)
		leader := c.Leader()
		if err := os.WriteFile(filepath.Join(c.Dir, "go"+id), nil, 0o644); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(round) * 20 * time.Millisecond) // the end is reported, written, applied meanwhile
		c.Dev("kill", leader)
		c.WaitState(cluster.Slack(60*time.Second), after, "COMPLETED", "FAILED")
		output, err := os.ReadFile(filepath.Join(c.Dir, "slurm-"+after+".out"))
		if err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("mode=400\nscript attempt=2 first= second=yes\nstep attempt=2\n{\"%s\":{\"attempt\":2,\"only2\":\"yes\"}}\n", id)
		if string(output) != want {
			t.Errorf("round %d: the next stage has\n%swant\n%s", round, output, want)
		}
		if got := strings.TrimSpace(c.Must(c.Dir, "muster", "output", "get", id, "attempt")); got != "2" {
			t.Errorf("round %d: attempt %q is read from outside", round, got)
		}
		c.Dev("start", leader)
	}
}
