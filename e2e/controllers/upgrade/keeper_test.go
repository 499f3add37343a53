package upgrade

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// holdKeeper makes the node's next lease keeper hang while it reads the agent's directory, as on a slow disk. It replaces a file
// that the previous release does not read with a FIFO. The returned function waits for that keeper; its result lets the keeper go on.
func holdKeeper(t *testing.T, c *cluster.Cluster, node string) (await func() (resume func())) {
	path := filepath.Join(c.Dir, node, "host-access")
	must(t, os.RemoveAll(path))
	must(t, syscall.Mkfifo(path, 0o600))
	return func() func() {
		var writer *os.File
		c.Eventually(cluster.Slack(20*time.Second), "a lease keeper reads "+path, func() bool {
			writer, _ = os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0) // fails while there is no reader
			return writer != nil
		})
		must(t, os.Remove(path))
		return func() { must(t, writer.Close()) }
	}
}

func TestASlowLeaseKeeperYieldsToAnAgentThatWasRolledBack(t *testing.T) {
	old := releaseAt(t, 7).Build(t) // the last without keepers
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1", "--lease", "30s", "--bin", old)
	c.Dev("stop", "n1")
	c.Dev("start", "--bin", cluster.Bin(t), "n1")
	job := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "--wrap", "echo >> starts; until [ -e stop ]; do sleep 0.1; done; srun true")
	c.Eventually(cluster.Slack(20*time.Second), "the job runs under a watchdog", func() bool {
		return lines(c, "starts") == 1 && c.Watchdog("n1") != 0
	})

	awaitKeeper := holdKeeper(t, c, "n1")
	c.Dev("stop", "n1")
	resumeKeeper := awaitKeeper()
	c.Dev("start", "--bin", old, "n1")
	resumeKeeper()

	c.Eventually(cluster.Slack(20*time.Second), "the keeper and its watchdog have exited", func() bool { return c.Watchdog("n1") == 0 })
	must(t, os.WriteFile(filepath.Join(c.Dir, "stop"), nil, 0o644))
	c.WaitState(cluster.Slack(30*time.Second), job, "COMPLETED")
	if starts := lines(c, "starts"); starts != 1 {
		t.Errorf("the job started %d times", starts)
	}
}
