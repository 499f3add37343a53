package recovery

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// TestAJobBeginsAgainWhenThePowerFenceHasSwitchedItsNodeOff: a node stands still as a whole, with a job that did not ask to be ended there. Nobody can know
// that its tasks will not go on, until the site's program has switched the node off.
func TestAJobBeginsAgainWhenThePowerFenceHasSwitchedItsNodeOff(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "4", "--lease", lease.String(), "--fence-window", window.String(), "--lost-after", "4s")
	g := start(t, c, c.Script("rank.sh", ranker), 2, "--exclude=n1") // commands speak with the agent of n1
	silent := g.lives(1)[0]
	c.Dev("pause", "--tree", silent.node)
	time.Sleep(8 * time.Second)
	if again := len(g.lives(0)) + len(g.lives(1)) - 2; again > 0 {
		t.Fatalf("%d ranks began again though nobody knows what becomes of %s", again, silent.node)
	}

	off := filepath.Join(c.Dir, "off")
	program := c.Script("power.sh", "#!/bin/sh\n"+filepath.Join(cluster.Bin(t), "muster")+" dev kill --dir "+c.Dir+" $1 && sleep 1 && echo $1 > "+off+"\n")
	api := c.Client().Cluster()
	answer, err := api.GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	answer.Configuration.Settings.PowerFence = program
	if _, err := api.Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: answer.Configuration}); err != nil {
		t.Fatal(err)
	}
	configured := time.Now()
	g.begun(2, cluster.Slack(20*time.Second))
	t.Logf("ranks run again %v after there was a power fence", time.Since(configured))
	if name, err := os.ReadFile(off); err != nil || string(name) != silent.node+"\n" {
		t.Errorf("they began before the program had ended, or it was asked for %q (%v)", name, err)
	}
	if again := g.lives(1)[1]; again.node == silent.node {
		t.Errorf("the rank began again on %s, which is off", again.node)
	}
	g.finish(1)
}
