package upgrade

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestAStepOfThePreviousReleaseStillGetsTheSignalOnWhichItSaves(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1", "--bin", release.Previous(t).Build(t))
	rank := c.Script("rank", "#!/bin/bash\ntrap 'echo >>saves; exit' TERM\necho >>starts\nsleep 600 & wait\n")
	job := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "--signal=B:USR1@600", "--wrap", "trap : USR1; srun "+rank)
	c.Eventually(cluster.Slack(20*time.Second), "the task runs", func() bool { return lines(c, "starts") == 1 })
	c.Dev("stop", "n1")
	c.Dev("start", "--bin", cluster.Bin(t), "n1")

	c.Must(c.Dir, "muster", "restart", "--grace", "10m", job)

	c.Eventually(cluster.Slack(10*time.Second), "the task has saved", func() bool { return lines(c, "saves") == 1 })
}
