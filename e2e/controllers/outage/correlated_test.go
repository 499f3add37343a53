package outage

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestAJobOutlastsTheManagementNetworkWhileAnotherWorks(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	const shortDeadline, ranks = 3 * time.Second, 11
	// No option names the second network. The test has this process to itself.
	if err := os.Setenv("MUSTER_TEST_AGENT_OPTION", "--task-address="); err != nil {
		t.Fatal(err)
	}
	s := startSite(t, ranks, "--lease", "2s", "--fence-window", "1s")

	for _, cut := range []int{4, ranks + 1} {
		t.Logf("%d nodes lose the management network for longer than an extension", cut)
		for node := range cut {
			s.networks.Cut(fmt.Sprint("n", ranks+1-node), "management")
		}
		s.keepsRunningFor(10 * shortDeadline)
		for node := range cut {
			s.networks.Mend(fmt.Sprint("n", ranks+1-node), "management")
		}
	}
	s.awaitRecovery()
}

func TestAJobOfSixtyNodesRestartsAfterThirtyOfAHundredDie(t *testing.T) {
	c := cluster.Up(t, "--nodes", "100", "--timing", "production")
	s := &site{Cluster: c, t: t, ranks: 60}
	c.AwaitWitnesses()
	c.Must(c.Dir, "sbatch", "--requeue", "-N60", "--wrap", "srun "+c.Script("rank.sh", rankScript))
	s.awaitStarts(1, cluster.Slack(2*time.Minute))
	c.AwaitWitnesses()

	var victims []string
	for rank := 20; rank < 50; rank++ {
		victims = append(victims, s.startsOf(rank)[0].node)
	}
	killed := time.Now()
	c.KillTogether(victims...)
	s.awaitStarts(2, deadline+extension+cluster.Slack(time.Minute))
	t.Logf("the job ran again %v after %s to %s were killed", time.Since(killed).Round(time.Second), victims[0], victims[len(victims)-1])
	if overlaps, _ := filepath.Glob(filepath.Join(s.Dir, "overlap.*")); len(overlaps) > 0 {
		t.Errorf("two attempts ran at once: %v", overlaps)
	}
}
