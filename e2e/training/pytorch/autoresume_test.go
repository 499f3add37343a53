package pytorch

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// faultyRank runs the training on a node that the test can break. It waits at "gate", crashes on a node that has a file "bad.NODE", and
// cannot load the step that "poison" names.
const faultyRank = `#!/bin/sh
echo $SLURMD_NODENAME > node.$MUSTER_ATTEMPT.$SLURM_PROCID
while [ -e gate ]; do sleep 0.1; done
[ ! -e bad.$SLURMD_NODENAME ] || exit 1
[ ! -e poison ] || [ -s poison ] || echo "step $MUSTER_CHECKPOINT_STEP" >> poison
if [ "$(head -1 poison 2>/dev/null)" = "step $MUSTER_CHECKPOINT_STEP" ]; then echo "cannot load $MUSTER_CHECKPOINT_PATH"; exit 1; fi
exec "$@"
`

const fabricCheck = `settings:
  progress_after_s: 60
  health_checks:
    - {name: fabric, command: [/bin/sh, -c, "! test -e %s/link-down.$SLURMD_NODENAME"], times: [CHECK_TIME_ON_FAILURE]}
`

func TestATrainingThatMeetsEveryKindOfFailureEndsWithTheUndisturbedLoss(t *testing.T) {
	program := filepath.Join(examples(t), "train.py")
	t.Parallel()
	patience := cluster.Slack(2 * time.Minute)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "16", "--lease", "3s", "--fence-window", "2s")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("checks.yaml", fmt.Sprintf(fabricCheck, c.Dir)))
	path := func(name string) string { return filepath.Join(c.Dir, name) }
	write := func(name, text string) { fatal.On(t, os.WriteFile(path(name), []byte(text), 0o644)) }
	read := func(name string) string {
		text, _ := os.ReadFile(path(name)) // It is missing at first.
		return strings.TrimSpace(string(text))
	}
	submit := func(dir, pace string) string {
		return c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", "-N2", "--exclude=n1", "--checkpoint-dir="+dir, "-o", dir+".out", "--wrap",
			fmt.Sprintf("srun -K %s %s %s --dir %s --steps 300 --pace %s", c.Script("rank", faultyRank), python, program, dir, pace))
	}
	awaitOutput := func(text string) {
		t.Helper()
		c.Eventually(patience, "the training says: "+text, func() bool { return strings.Contains(read("disturbed.out"), text) })
	}
	secondNode := func(attempt int) string {
		name := fmt.Sprintf("node.%d.1", attempt)
		c.Eventually(patience, fmt.Sprintf("attempt %d runs", attempt), func() bool { return read(name) != "" })
		return read(name)
	}
	c.AwaitWitnesses()
	id := submit("disturbed", "0.1")

	t.Log("a rank crashes on a dead link")
	awaitOutput("step 110 loss")
	write("gate", "")
	write("link-down."+secondNode(1), "")
	fatal.On(t, syscall.Kill(rank(t, c, id, 0), syscall.SIGKILL))

	t.Log("four different nodes die before the next checkpoint")
	for attempt := 2; attempt <= 5; attempt++ {
		victim := secondNode(attempt)
		c.AwaitWitnesses()
		c.Dev("kill", victim)
	}
	secondNode(6)
	for attempt := 2; attempt <= 5; attempt++ {
		c.Dev("start", secondNode(attempt))
	}

	t.Log("five of the sixteen nodes die together")
	c.AwaitWitnesses()
	var first int
	_, err := fmt.Sscanf(secondNode(6), "n%d", &first)
	fatal.On(t, err)
	var rack []string
	for i := range 5 {
		rack = append(rack, fmt.Sprint("n", min(first, 12)+i))
	}
	c.KillTogether(rack...)

	t.Log("a node crashes its rank in every attempt")
	write("bad."+secondNode(7), "")
	fatal.On(t, os.Remove(path("gate")))

	t.Log("the newest checkpoint crashes the loader")
	awaitOutput("step 130 loss")
	victim := rank(t, c, id, 1)
	awaitOutput("step 210 loss")
	write("poison", "") // The next attempt writes its step into it: on a busy machine the training saves again before it is killed.
	fatal.On(t, syscall.Kill(victim, syscall.SIGKILL))
	awaitOutput("cannot load")
	var newest int
	_, err = fmt.Sscanf(read("poison"), "step %d", &newest)
	fatal.On(t, err)
	awaitOutput(fmt.Sprint("resumed at step ", newest-50))

	c.WaitState(patience, id, "COMPLETED")
	c.WaitState(patience, submit("undisturbed", "0"), "COMPLETED")
	want, got := losses(t, read("undisturbed.out")), losses(t, read("disturbed.out"))
	if len(want) != 31 || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the losses are\n%v\nand in an undisturbed training\n%v", got, want)
	}
	report := c.Must(c.Dir, "muster", "postmortem", id)
	for _, reason := range []string{"fabric:", "have self-fenced", "has failed first twice", fmt.Sprint("goes back to step ", newest-50)} {
		if !strings.Contains(report, reason) {
			t.Errorf("%q is missing in the postmortem:\n%s", reason, report)
		}
	}
}
