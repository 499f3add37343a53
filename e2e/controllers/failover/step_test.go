package failover

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestAScriptsSrunOutlastsAnOutageOfAllControllers(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	script := c.Script("job.sh", `#!/bin/sh
touch started
until [ -e outage ]; do sleep 0.1; done
MUSTER_TIMEOUT=1 srun echo impatient 2>/dev/null || echo gave up
srun --overlap echo interrupted 2>interrupted.err & sleep 2; kill $!
srun --overlap echo ran
`)
	id := c.Must(c.Dir, "sbatch", "--parsable", "-o", "job.out", script)
	has := func(file, text string) func() bool {
		return func() bool {
			data, err := os.ReadFile(filepath.Join(c.Dir, file))
			return err == nil && strings.Contains(string(data), text)
		}
	}
	c.Eventually(cluster.Slack(20*time.Second), "the script runs", has("started", ""))

	controllers := []string{"c1", "c2", "c3"}
	for _, name := range controllers {
		c.Dev("kill", name)
	}
	c.Script("outage", "")
	c.Eventually(cluster.Slack(time.Minute), "srun waits beyond its timeout", has("job.out", "waits for the controllers"))
	c.Eventually(cluster.Slack(10*time.Second), "a signal ends the wait", has("interrupted.err", "Cancelled pending job step with signal 15"))
	for _, name := range controllers {
		c.Dev("start", name)
	}

	c.WaitState(cluster.Slack(time.Minute), id, "COMPLETED")
	want := "gave up\nsrun: Job " + id + " step creation waits for the controllers, retrying\nran\n"
	if got, err := os.ReadFile(filepath.Join(c.Dir, "job.out")); err != nil || string(got) != want {
		t.Errorf("the job printed %q (%v), want %q", got, err, want)
	}
}
