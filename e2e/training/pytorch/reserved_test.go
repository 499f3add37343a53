package pytorch

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// sameWeights fails unless two checkpoints have equal weights.
const sameWeights = `import sys, torch
a, b = (torch.load(path)["model"] for path in sys.argv[1:])
sys.exit(a.keys() != b.keys() or not all(torch.equal(a[name], b[name]) for name in a))`

func TestHeavyAReservedRunOnABusyClusterEndsWithTheUndisturbedWeights(t *testing.T) {
	program := filepath.Join(examples(t), "train.py")
	t.Parallel()
	patience := cluster.Slack(3 * time.Minute)
	c := cluster.Up(t, "--nodes", "8")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("grace.yaml", "settings: {preempt_grace_s: 20}\n"))
	output := func() string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "disturbed.out")) // It is missing at first.
		return string(text)
	}
	// The last attempt is the one without a pace: the others cannot finish before the test is done with them.
	const steps = 1500
	script := c.Script("train.sh", fmt.Sprintf(`#!/bin/sh
echo "attempt $MUSTER_ATTEMPT."
srun -K %s %s --dir $1 --save-on-term --steps %d --pace $(cat pace)
`, python, program, steps))
	setPace := func(pace string) { fatal.On(t, os.WriteFile(filepath.Join(c.Dir, "pace"), []byte(pace), 0o644)) }
	awaitTraining := func(attempt int) {
		t.Helper()
		c.Eventually(patience, fmt.Sprintf("attempt %d trains", attempt), func() bool {
			_, own, _ := strings.Cut(output(), fmt.Sprintf("attempt %d.", attempt))
			return strings.Count(own, " loss ") > 6
		})
	}
	me, err := user.Current()
	fatal.On(t, err)
	setPace("0.2")
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=run", "StartTime=now", "Duration=21-0", "NodeCnt=2",
		"Users="+me.Username)
	id := c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", "--checkpoint-dir=disturbed", "-N2", "-t", "20-0",
		"--reservation=run", "-o", "disturbed.out", script, "disturbed")
	queue := c.Must(c.Dir, "sbatch", "--parsable", "-a", "1-500", "--exclusive", "-t", "4:00:00", "-o", "/dev/null", "--wrap", "sleep 20")
	field := func(format string) string { return c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", format) }
	killNode := func() {
		c.AwaitWitnesses()
		c.Dev("kill", strings.Fields(c.Must(c.Dir, "scontrol", "show", "hostnames", field("%N")))[1])
	}
	awaitTraining(1)

	t.Log("maintenance is announced, the reservation has two days left, and two nodes die")
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=fw", "StartTime=now+1days", "Duration=1", "Nodes=ALL", "Flags=MAINT,OVERLAP")
	c.Must(c.Dir, "scontrol", "update", "ReservationName=run", "Duration=2-0")
	killNode()
	awaitTraining(2)
	killNode()
	awaitTraining(3)
	if left := field("%L"); !strings.HasPrefix(left, "1-23:") {
		t.Errorf("squeue shows %s left of a reservation of two days", left)
	}

	t.Log("the reservation is extended")
	c.Must(c.Dir, "scontrol", "update", "ReservationName=run", "Duration=30-0")
	c.Eventually(patience, "the run has its whole limit", func() bool { return field("%l") == "20-00:00:00" })

	t.Log("the maintenance comes")
	c.Must(c.Dir, "scancel", queue)
	setPace("0")
	c.Must(c.Dir, "scontrol", "update", "ReservationName=fw", "StartTime=now+30", "Duration=1")
	c.WaitState(patience, id, "COMPLETED")
	saved := savedLine.FindAllStringSubmatch(output(), -1)
	if len(saved) == 0 || !strings.Contains(output(), "resumed at step "+saved[len(saved)-1][1]+"\n") {
		t.Errorf("the run has not gone on from a save on its notice:\n%s", output())
	}

	c.WaitState(patience, c.Must(c.Dir, "sbatch", "--parsable", "-N2", "-o", "undisturbed.out", script, "undisturbed"), "COMPLETED")
	last := fmt.Sprintf("step-%08d.pt", steps)
	c.Must(c.Dir, "srun", python, "-c", sameWeights, filepath.Join("disturbed", last), filepath.Join("undisturbed", last))
}
