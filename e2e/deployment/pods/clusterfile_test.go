package pods

import (
	"strings"
	"testing"

	releases "github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
)

// separateClusterFiles gives each controller a copy of its own, as each kubelet keeps one.
func (r *release) separateClusterFiles(text string) {
	for _, c := range r.controllers {
		c.arguments = strings.Replace(c.arguments, r.path("cluster.yaml"), r.path(c.Name+".yaml"), 1)
		c.deliver(text)
	}
}

func (p *pod) deliver(clusterFile string) { p.release.write(p.Name+".yaml", clusterFile) }

func (p *pod) awaitPartitions(want string) {
	p.release.t.Helper()
	p.release.site.Eventually("the partitions are "+want, func() bool { return strings.TrimSpace(p.Run(listPartitions).Stdout) == want })
}

func TestAnyControllerAppliesTheNewestClusterFileOnce(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "", "c0", "c1", "c2")
	r.separateClusterFiles(firstClusterFile)
	r.startControllers()
	c0, c1, c2 := r.controllers[0], r.controllers[1], r.controllers[2]
	const leftOut = "is left out"

	t.Log("Without the first controller, a change is applied, and removes what the earlier file had.")
	c1.Must("scontrol create PartitionName=extra Nodes=ALL")
	c0.Kill()
	c0.deliver(strings.Replace(secondClusterFile, "new", "overtaken", 1))
	c1.deliver(secondClusterFile)
	c1.awaitPartitions("extra main new")
	c1.Must("scontrol update PartitionName=main MaxTime=60")

	// A controller is ready only after it has compared its file.
	t.Log("A file that arrived earlier and was never applied undoes nothing.")
	c0.start()
	r.awaitReady(c0)
	c0.awaitLog(leftOut)

	t.Log("Nor does an old file that is written again, or one on a new volume.")
	c2.terminate()
	c2.deliver(firstClusterFile)
	c2.start()
	r.awaitReady(c2)
	c2.awaitLog(leftOut)
	c2.Wipe()
	c2.start()
	r.awaitReady(c2)
	c2.awaitLog(leftOut)
	c1.mustPrint(listPartitions, "extra main new")

	t.Log("The applied file reaches a controller late, and leaves what an operator changed.")
	c0.terminate()
	c0.deliver(secondClusterFile)
	c0.start()
	r.awaitReady(c0)
	c1.mustPrint(mainMaxTime, "MaxTime=01:00:00")

	t.Log("A rollback to the first file is a change like any other.")
	c0.deliver(firstClusterFile)
	c1.awaitPartitions("extra main old")
}

func TestHeavyControllerPodsOfThePreviousReleaseGoOnFollowingTheirFile(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "", "c0", "c1", "c2")
	r.separateClusterFiles(firstClusterFile)
	c0, c1 := r.controllers[0], r.controllers[1]
	newBin, oldBin := c0.Bin, releases.Previous(t).Build(t)
	for _, c := range r.controllers {
		c.Bin = oldBin
		c.Env = []string{"MUSTER_TLS_NAMES=lab-api"} // The new chart works with the old image.
	}
	r.startControllers()

	t.Log("One upgrade changes the image and the file.")
	for _, c := range r.controllers {
		c.Bin = newBin
	}
	c0.terminate()
	c0.deliver(secondClusterFile)
	c0.start()
	r.awaitReady(c0)
	c1.awaitPartitions("main new")
	c1.Must("scontrol update PartitionName=main MaxTime=60")
	r.rollControllers()

	t.Log("The first record of the applied file changes nothing, and lets another controller apply the next.")
	c1.Must("muster cluster upgrade finalize")
	r.rollControllers() // instead of a minute's wait
	c1.mustPrint(mainMaxTime, "MaxTime=01:00:00")
	c1.mustPrint(listPartitions, "main new")
	c0.Kill()
	c1.deliver(strings.Replace(secondClusterFile, "new", "newer", 1))
	c1.awaitPartitions("main newer")
}
