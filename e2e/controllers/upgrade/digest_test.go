package upgrade

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// refusedCommands are refused by the state machine, whose answers are remembered and hashed. Job 1 is held and job 2 runs.
var refusedCommands = []string{
	"sacctmgr -i add account lab",
	"sacctmgr -i add account child parent=nosuch",
	"sacctmgr -i add user ann account=nosuch",
	"sacctmgr -i delete account root",
	"sacctmgr -i modify qos gold set preempt=gold",
	"scontrol update job=1 partition=nosuch",
	"scontrol update job=1 numnodes=99",
	"scontrol update job=1 reservation=nosuch",
	"scontrol update job=1 dependency=afterok:1",
	"scontrol update job=2 partition=nosuch",
	"scontrol suspend 1",
	"scontrol update node=nosuch state=drain reason=test",
	"scontrol create reservation reservationname=big users=root starttime=now duration=5 nodecnt=99",
	"scontrol delete reservationname=nosuch",
	"srun --jobid=1 true",
	"srun --jobid=2 -N9 true",
	"muster cluster level raise 1",
}

// runWorkload has jobs end in several ways, and every command of refusedCommands refused.
func runWorkload(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	c.Must(c.Dir, "srun", "-N2", "true")
	c.Run(c.Dir, "srun", "-N2", "false")
	c.Run(c.Dir, "srun", "/no/such/program")
	c.Must(c.Dir, "scancel", c.Must(c.Dir, "sbatch", "--parsable", "--array=1-3", "--wrap", "sleep 300"))
	for _, line := range refusedCommands {
		words := strings.Fields(line)
		if out := c.Run(c.Dir, words[0], words[1:]...); out.Code == 0 {
			t.Errorf("%s was not refused: %s", line, out.Stdout)
		}
	}
}

// expectEqualDigests waits until all controllers have applied the same entry, and compares their own states there.
func expectEqualDigests(t *testing.T, c *cluster.Cluster, featureLevel uint32) {
	t.Helper()
	addresses := []string{c.Process("c1").Address, c.Process("c2").Address, c.Process("c3").Address}
	stale := &apiv1.GetClusterRequest{Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}}
	c.Eventually(cluster.Slack(30*time.Second), fmt.Sprint("all controllers are at one revision of level ", featureLevel), func() bool {
		members, indexes, digests := map[string]bool{}, map[uint64]bool{}, map[string]bool{}
		for _, address := range addresses {
			// A new client each time: one that was sent on to the leader stays there.
			answer, err := c.Direct(address).Cluster().GetCluster(t.Context(), stale)
			if err != nil || answer.Level != featureLevel {
				return false
			}
			members[answer.AnsweredBy], indexes[answer.Info.Revision.Index], digests[answer.Digest] = true, true, true
		}
		if len(members) < len(addresses) || len(indexes) > 1 {
			return false
		}
		if len(digests) > 1 {
			t.Fatalf("at level %d the controllers have the digests %v", featureLevel, digests)
		}
		return true
	})
}

func TestOldAndNewControllersAgreeOnManyRefusals(t *testing.T) {
	previous := release.Previous(t)
	old, current := previous.Build(t), cluster.Bin(t)
	c := cluster.Up(t, "--nodes", "2", "--bin", old)
	upgrade := func(names ...string) {
		for _, name := range names {
			c.Dev("stop", name)
			c.Dev("start", "--bin", current, name)
		}
	}
	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "lab")
	c.Must(c.Dir, "sacctmgr", "-i", "add", "qos", "gold")
	c.Must(c.Dir, "sbatch", "--hold", "--wrap", "true")
	c.WaitState(cluster.Slack(30*time.Second), c.Must(c.Dir, "sbatch", "--parsable", "--wrap", "sleep 600"), "RUNNING")

	upgrade("c1", "c2", "n1")
	runWorkload(t, c)
	expectEqualDigests(t, c, previous.Level)

	// Whichever controller led so far, a current one leads from here on.
	c.Dev("stop", "c3")
	c.Dev("start", "--bin", old, "c3")
	runWorkload(t, c)
	expectEqualDigests(t, c, previous.Level)

	upgrade("c3")
	c.Eventually(cluster.Slack(30*time.Second), "the level is raised", func() bool {
		return previous.Level == level.Max || c.Run(c.Dir, "muster", "cluster", "level", "raise", fmt.Sprint(level.Max)).Code == 0
	})
	runWorkload(t, c)
	upgrade("c1")
	expectEqualDigests(t, c, level.Max)
}
