package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// releaseAt returns the first release whose highest feature level that is.
func releaseAt(t *testing.T, featureLevel uint32) release.Release {
	all := release.List(t)
	return all[slices.IndexFunc(all, func(r release.Release) bool { return r.Level == featureLevel })]
}

func TestAJobOnOldAndNewAgentsOutlastsAnOutage(t *testing.T) {
	const nodes = 10
	old := releaseAt(t, level.Witnesses-1).Build(t)
	c := cluster.Up(t, "--nodes", fmt.Sprint(nodes), "--controllers", "1", "--lease", "2s", "--fence-window", "4s")
	rank := c.Script("rank", "#!/bin/sh\necho >> starts\nuntil [ -e stop ]; do sleep 0.5; done\n")
	job := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", fmt.Sprint("-N", nodes), "--wrap", "srun "+rank)
	c.Eventually(cluster.Slack(30*time.Second), "the ranks run", func() bool { return lines(c, "starts") == nodes })

	downgraded := []string{"n4", "n9"}
	for _, name := range downgraded {
		c.Dev("stop", name)
		c.Dev("start", "--bin", old, name)
	}
	api := c.Client()
	c.Eventually(cluster.Slack(30*time.Second), "only the old agents poll their peers", func() bool {
		list, err := api.Cluster().ListNodes(t.Context(), &apiv1.ListNodesRequest{})
		must(t, err)
		return !slices.ContainsFunc(list.Nodes, func(n *apiv1.Node) bool {
			sets := n.WitnessSets
			pollsPeers := len(sets) == 0 || sets[len(sets)-1].PollsPeers
			return pollsPeers != slices.Contains(downgraded, n.Spec.Name)
		})
	})
	time.Sleep(2 * time.Second) // a lease, with which the old agents get their peer books

	c.Dev("kill", "c1")
	time.Sleep(15 * time.Second)
	c.Dev("start", "c1")
	must(t, os.WriteFile(filepath.Join(c.Dir, "stop"), nil, 0o644))
	c.WaitState(cluster.Slack(30*time.Second), job, "COMPLETED")
	if starts := lines(c, "starts"); starts != nodes {
		t.Errorf("%d ranks were started %d times", nodes, starts)
	}
}
