package recovery

import (
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// crashesOnRequest trains until the file "crash" exists, and saves and exits with 0 on SIGTERM.
const crashesOnRequest = `#!/bin/bash
trap 'echo "attempt $MUSTER_ATTEMPT has saved."; exit 0' TERM
echo "attempt $MUSTER_ATTEMPT trains."
until rm crash 2>/dev/null; do sleep 0.1; done
exit 1
`

func TestARestartTakesTheTimeThatThereIsAndItsNodesFollowTheCap(t *testing.T) {
	t.Parallel()
	patience := cluster.Slack(time.Minute)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	me, err := user.Current()
	fatal.On(t, err)
	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "lab")
	c.Must(c.Dir, "sacctmgr", "-i", "add", "user", me.Username, "Account=lab")
	c.Must(c.Dir, "sacctmgr", "-i", "modify", "account", "lab", "set", "GrpTRESMins=cpu=28800") // One CPU for 20 days.
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", "settings: {preempt_grace_s: 5, enforce_accounts: true}\n"))
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=z", "StartTime=now", "Duration=21-0", "Nodes=n1", "Users="+me.Username)
	id := c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", "-A", "lab", "-t", "20-0", "--reservation=z", "-o", "run.out",
		"--wrap", "srun "+c.Script("train.sh", crashesOnRequest))
	awaitOutput := func(text string) {
		t.Helper()
		c.Eventually(patience, "the run says: "+text, func() bool {
			output, _ := os.ReadFile(filepath.Join(c.Dir, "run.out")) // It is missing at first.
			return strings.Contains(string(output), text)
		})
	}
	awaitLimit := func(prefix, cause string) {
		t.Helper()
		c.Eventually(patience, "the limit is "+prefix+", because "+cause, func() bool {
			limit := c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", "%l")
			return strings.HasPrefix(limit, prefix) && strings.Contains(c.Must(c.Dir, "muster", "show", "job", id), cause)
		})
	}
	awaitOutput("attempt 1 trains.")

	t.Log("maintenance is announced for next week, and the budget covers the run once")
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=fw", "StartTime=now+7days", "Duration=120", "Nodes=ALL", "Flags=MAINT,OVERLAP")
	fatal.On(t, os.WriteFile(filepath.Join(c.Dir, "crash"), nil, 0o644))
	awaitOutput("attempt 2 trains.")
	awaitLimit("19-23:", "the budget of account lab")

	t.Log("the reservation is shortened, and extended")
	c.Must(c.Dir, "scontrol", "update", "ReservationName=z", "EndTime=now+3hours")
	awaitLimit("3:0", "reservation z ends")
	awaitOutput("the run stops at")
	c.Must(c.Dir, "scontrol", "update", "ReservationName=z", "Duration=30-0")
	awaitLimit("19-23:", "the budget of account lab")

	t.Log("the budget is taken away, and given back")
	c.Must(c.Dir, "sacctmgr", "-i", "modify", "account", "lab", "set", "GrpTRESMins=cpu=0")
	awaitOutput("attempt 2 has saved.")
	c.WaitState(patience, id, "PENDING")
	c.Must(c.Dir, "sacctmgr", "-i", "modify", "account", "lab", "set", "GrpTRESMins=cpu=100000")
	awaitOutput("attempt 3 trains.")
	awaitLimit("20-00:00:00", "")
}
