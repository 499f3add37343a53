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

// localSaver saves without a pause, so that a failure finds sets in every state. A part names its attempt, step and slot.
const localSaver = `#!/bin/sh
step=${MUSTER_LOCAL_CHECKPOINT_STEP:-0}
echo "$SLURMD_NODENAME $MUSTER_LOCAL_DIR $(cat "$MUSTER_LOCAL_CHECKPOINT_PATH/shard")" > started.$MUSTER_ATTEMPT.$SLURM_NODEID
while step=$((step + 1)); do
	mkdir "$MUSTER_LOCAL_DIR/$MUSTER_ATTEMPT.$step"
	echo "$MUSTER_ATTEMPT $step $SLURM_NODEID" > "$MUSTER_LOCAL_DIR/$MUSTER_ATTEMPT.$step/shard"
	muster checkpoint commit --local "$MUSTER_LOCAL_DIR/$MUSTER_ATTEMPT.$step" --step $step --wait && echo $step >> replicated.$MUSTER_ATTEMPT
done
`

// localStart is where a slot of localSaver has started, and the part that it has loaded.
type localStart struct {
	node, dir           string
	attempt, step, slot int
}

func awaitLocalStarts(c *cluster.Cluster, attempt, slots int) []localStart {
	starts := make([]localStart, slots)
	for slot := range starts {
		var line []byte
		c.Eventually(cluster.Slack(time.Minute), fmt.Sprintf("slot %d starts attempt %d", slot, attempt), func() bool {
			line, _ = os.ReadFile(filepath.Join(c.Dir, fmt.Sprintf("started.%d.%d", attempt, slot))) // it is missing at first
			return strings.HasSuffix(string(line), "\n")
		})
		s := &starts[slot]
		_, _ = fmt.Sscan(string(line), &s.node, &s.dir, &s.attempt, &s.step, &s.slot) // without a part, the numbers stay 0
	}
	return starts
}

// lastReplicated returns the highest step for which --wait has returned in an attempt; 0 if none.
func lastReplicated(c *cluster.Cluster, attempt int) (last int) {
	text, _ := os.ReadFile(filepath.Join(c.Dir, fmt.Sprint("replicated.", attempt))) // it is missing at first
	for line := range strings.Lines(string(text)) {
		var step int
		if _, err := fmt.Sscan(line, &step); err == nil {
			last = max(last, step)
		}
	}
	return last
}

// Each slot loses its node once. The job avoids n1, whose agent authenticates the test's commands.
func TestEveryRestartResumesFromOneWholeLocalCheckpoint(t *testing.T) {
	t.Parallel()
	const slots = 3
	c := cluster.Up(t, "--nodes", "7")
	id := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "-N3", "--exclude=n1", "--local-dir=1M", "--wrap", "srun "+c.Script("saver", localSaver))
	starts := awaitLocalStarts(c, 1, slots)
	for lost := range slots {
		attempt, before := lost+1, starts
		c.Eventually(cluster.Slack(time.Minute), "some steps are replicated", func() bool { return lastReplicated(c, attempt) > before[0].step+3 })
		leader := c.Leader()
		c.Dev("kill", before[lost].node)
		// The leader dies before it notices the loss, during the restart, and after it.
		switch lost {
		case 1:
			c.Eventually(cluster.Slack(time.Minute), "the attempt ends", func() bool {
				return strings.Count(c.Must(c.Dir, "sacct", "-DXnP", "-j", id, "-o", "state"), "NODE_FAIL") == attempt
			})
		case 2:
			awaitLocalStarts(c, attempt+1, slots)
		}
		c.Dev("kill", leader)
		starts = awaitLocalStarts(c, attempt+1, slots)
		for slot, s := range starts {
			if s.attempt != attempt || s.slot != slot || s.step != starts[0].step || s.step < lastReplicated(c, attempt) {
				t.Fatalf("attempt %d had replicated step %d, but slot %d of the next has another part: %+v", attempt, lastReplicated(c, attempt), slot, starts)
			}
		}
		c.Dev("start", leader)
	}

	c.Must(c.Dir, "scancel", id)
	c.Eventually(cluster.Slack(30*time.Second), "the local directories are deleted", func() bool {
		return !slices.ContainsFunc(starts, func(s localStart) bool {
			_, err := os.Stat(s.dir)
			return !os.IsNotExist(err)
		})
	})
}

func TestALocalCommitThatCannotSucceedSaysWhy(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	script := c.Script("commits", `#!/bin/sh
cd "$MUSTER_LOCAL_DIR"
mkdir 1 2
head -c 700K /dev/zero > 2/shard
muster checkpoint commit 1 --step 1
muster checkpoint commit --local 1 --step 1 --wait --timeout 1s
muster checkpoint commit --local 2 --step 2 --wait --timeout 30s &
while [ -e 2 ]; do sleep 0.1; done
# The copy of the other node's newer part takes the space.
srun -N1 -r1 sh -c 'cd "$MUSTER_LOCAL_DIR" && mkdir 3 && head -c 700K /dev/zero > 3/shard && muster checkpoint commit --local 3 --step 3'
wait
`)
	c.Must(c.Dir, "sbatch", "--wait", "-N2", "--local-dir=1M", "-o", "commits.out", script)
	text, err := os.ReadFile(filepath.Join(c.Dir, "commits.out"))
	if err != nil {
		t.Fatal(err)
	}
	output := string(text)
	for _, want := range []string{"add --local", "step 1 is not replicated after 1s", "step 2 was deleted for lack of space", "Committed this node's part of step 3"} {
		if !strings.Contains(output, want) {
			t.Errorf("the output lacks %q:\n%s", want, output)
		}
	}
}

func TestALocalCommitDoesNotWaitForAnAgentThatHangs(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	c.Must(c.Dir, "sbatch", "-w", "n2", "--local-dir=1M", "-o", "hang.out", c.Script("hang", `#!/bin/sh
mkdir "$MUSTER_LOCAL_DIR/1" && echo ready
until [ -e paused ]; do sleep 0.1; done
muster checkpoint commit --local "$MUSTER_LOCAL_DIR/1" --step 1
`))
	await := func(want string) {
		c.Eventually(cluster.Slack(20*time.Second), "the job says: "+want, func() bool {
			text, _ := os.ReadFile(filepath.Join(c.Dir, "hang.out")) // it is missing at first
			return strings.Contains(string(text), want)
		})
	}
	await("ready")
	c.Dev("pause", "n2")
	defer c.Dev("resume", "n2")
	c.Script("paused", "")
	await("agent did not answer within 10s")
}
