package pytorch

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

var savedLine = regexp.MustCompile(`saved step (\d+) on SIGTERM`)

// The learning rate is 0.1 up to the restart, 0.05 from the new script up to the checkpoint of the rollback, and then 0.02.
func TestARunThatGetsANewScriptAndIsRolledBackEndsLikeOneThatWentThereDirectly(t *testing.T) {
	program, current := filepath.Join(examples(t), "train.py"), cluster.Python(t, "pytorch", true)
	t.Parallel()
	patience := cluster.Slack(3 * time.Minute)
	c := cluster.Up(t, "--nodes", "6", "--lease", "4s", "--fence-window", "2s")
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, name)) // It is missing at first.
		return string(text)
	}
	awaitOutput := func(text string) {
		t.Helper()
		c.Eventually(patience, "the run says: "+text, func() bool { return strings.Contains(read("steered.out"), text) })
	}
	replaceLeader := func() {
		leader := c.Leader()
		c.Dev("kill", leader)
		c.Dev("start", leader)
	}
	// A script waits while the file "gate.ATTEMPT" exists.
	script := func(name, lr string) string {
		return c.Script(name, fmt.Sprintf(`#!/bin/sh
echo "attempt $MUSTER_ATTEMPT on $SLURM_JOB_NODELIST."
while [ -e gate.$MUSTER_ATTEMPT ]; do sleep 0.1; done
srun -K %s %s --dir steered --save-on-term --pace 0.1 --steps 1000000 --lr %s "$@"
`, current, program, lr))
	}
	id := c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", "-N4", "--spares=1", "--exclude=n1", "--checkpoint-dir=steered",
		"-o", "steered.out", script("old.sh", "0.1"))
	awaitOutput("step 60 loss")
	queued := c.Must(c.Dir, "sbatch", "--parsable", "--exclusive", "--exclude=n1", "--wrap", "true")

	t.Log("a new script; the leader dies during the notice")
	c.Must(c.Dir, "muster", "restart", id, "--script", script("new.sh", "0.05"))
	replaceLeader()
	awaitOutput("on SIGTERM")
	changedAt, err := strconv.Atoi(savedLine.FindStringSubmatch(read("steered.out"))[1])
	fatal.On(t, err)
	awaitOutput(fmt.Sprint("resumed at step ", changedAt, "\n"))

	t.Log("a rollback; the leader dies right after the request, and when the next attempt has started")
	target := changedAt/50*50 + 50
	last := target + 60
	awaitOutput(fmt.Sprintf("step %d loss", target+110))
	c.Eventually(patience, "a scan has found the checkpoint", func() bool {
		return strings.Contains(c.Must(c.Dir, "muster", "checkpoint", "list", id), fmt.Sprintf("step-%08d.pt", target))
	})
	gate := c.Script("gate.3", "")
	c.Must(c.Dir, "muster", "restart", id, "--from-step", fmt.Sprint(target), "--", "--lr", "0.02", "--steps", fmt.Sprint(last))
	replaceLeader()
	awaitOutput("attempt 3 on")
	replaceLeader()

	t.Log("a node dies before the new branch has a checkpoint, and the leader with it")
	c.AwaitWitnesses()
	c.Dev("kill", strings.Fields(c.Must(c.Dir, "scontrol", "show", "hostnames", c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", "%N")))[2])
	replaceLeader()
	awaitOutput("attempt 4 on")
	fatal.On(t, os.Remove(gate))
	awaitOutput(fmt.Sprint("resumed at step ", target, "\n"))
	if state, _ := c.JobState(queued); state != "PENDING" {
		t.Errorf("the queued job has got a node: it is %s", state)
	}
	c.WaitState(patience, id, "COMPLETED")

	steered := read("steered.out")
	nodes := regexp.MustCompile(`attempt [123] on (\S+)`).FindAllStringSubmatch(steered, -1)
	if len(nodes) != 3 || slices.ContainsFunc(nodes, func(line []string) bool { return line[1] != nodes[0][1] }) {
		t.Errorf("the restarts have changed the nodes: %q", nodes)
	}
	var direct string
	for _, part := range []struct {
		lr string
		to int
	}{{"0.1", changedAt}, {"0.05", target}, {"0.02", last}} {
		direct += fmt.Sprintf("srun -K %s %s --dir direct --lr %s --steps %d\n", current, program, part.lr, part.to)
	}
	c.WaitState(patience, c.Must(c.Dir, "sbatch", "--parsable", "-N4", "--exclude=n1", "-o", "direct.out", "--wrap", direct), "COMPLETED")
	lastPart := func(output string) string { return output[strings.LastIndex(output, "resumed at step"):] }
	if got, want := lastPart(steered), lastPart(read("direct.out")); len(losses(t, got)) != 6 || fmt.Sprint(losses(t, got)) != fmt.Sprint(losses(t, want)) {
		t.Errorf("the steered run ends with\n%s\nand the direct one with\n%s", got, want)
	}
}
