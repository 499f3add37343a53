package outage

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
)

const (
	standstill = 60 * time.Second
	// lateness allows for the samples, the inspection and the stacks.
	lateness = 45 * time.Second
)

func submitWatched(c *cluster.Cluster, options ...string) {
	policy := c.Script("policy.yaml", "limits: {standstill: "+standstill.String()+"}\n")
	c.Must(c.Dir, "sbatch", append([]string{"--policy", policy, "--on-failure=hang:hold"}, options...)...)
}

// awaitFile returns when a file was last changed.
func awaitFile(c *cluster.Cluster, name string) (changed time.Time) {
	c.Eventually(3*time.Minute, name+" exists", func() bool {
		info, err := os.Stat(filepath.Join(c.Dir, name))
		if err == nil {
			changed = info.ModTime()
		}
		return err == nil
	})
	return changed
}

// expectTimelyEnd waits until job 1, which has written the file "hangs" with its last work, is ended as hung.
func expectTimelyEnd(t *testing.T, c *cluster.Cluster) {
	stopped := awaitFile(c, "hangs")
	for !strings.Contains(c.Must(c.Dir, "muster", "show", "job", "1"), "no node has shown any work") {
		if time.Since(stopped) > 3*standstill {
			t.Fatalf("the hang was not ended:\n%s", c.Must(c.Dir, "muster", "show", "job", "1"))
		}
		time.Sleep(time.Second)
	}
	took := time.Since(stopped).Round(time.Second)
	if t.Logf("the hang was ended after %v", took); took > standstill+lateness {
		waketest.MissedBound(t, "the bound is %v", standstill+lateness)
	}
}

// wideRank has a monitor on every node. After the steps, one rank exports for twice the limit, and the others wait.
const wideRank = `#!/bin/bash
while sleep 5; do date >>monitor.$SLURM_PROCID; done &
for step in {1..15}; do echo "step $step loss 2.5"; sleep 1; done
if [ $SLURM_PROCID = 41 ]; then
	for _ in {1..120}; do head -c 1000000 /dev/zero >export; sleep 1; done
	touch hangs
fi
sleep 9999
`

func TestHeavyAHangOn64NodesIsEndedOnlyOnceItsLastRankHasStopped(t *testing.T) {
	c := cluster.Up(t, "--nodes", "64", "--gpus", "0", "--timing", "production")
	submitWatched(c, "-N64", "--wrap", "srun "+c.Script("rank.sh", wideRank))
	expectTimelyEnd(t, c)
}

func TestHeavyAHangIsEndedWhile2048RanksPollARealTCPStore(t *testing.T) {
	python, program := cluster.Python(t, "pytorch", true), cluster.Files(t, "testdata/store.py")[0]
	if !cluster.OwnNetwork(t) { // The store listens on every address, and looks up the name of each peer.
		return
	}
	cluster.IP(t, "link set lo up")
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1", "--timing", "production")
	const manyFiles = "ulimit -n 4096 && exec "
	submitWatched(c, "--wrap", "srun sh -c '"+manyFiles+python+" "+program+"'")
	awaitFile(c, "listening")
	ranks := exec.CommandContext(t.Context(), "sh", "-c", manyFiles+python+" "+program+" poll")
	ranks.Dir = c.Dir
	fatal.On(t, ranks.Start())
	t.Cleanup(func() { _ = ranks.Wait() }) // It fails when the store is gone.
	expectTimelyEnd(t, c)
	if polled := awaitFile(c, "polls").Sub(awaitFile(c, "hangs")); polled < standstill-5*time.Second {
		t.Errorf("the ranks polled for only %v of the hang", polled)
	}
}
