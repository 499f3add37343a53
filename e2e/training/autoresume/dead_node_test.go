package autoresume

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestADeadNodeStallsNeitherOrdinaryJobsNorTheirSuccessors(t *testing.T) {
	s := startSite(t, 4)
	s.configure(func(c *apiv1.Configuration) { c.Settings.NodeFailAfterS = 15 })
	submit := func(options ...string) string { // The jobs share their nodes.
		return s.Must(s.Dir, "sbatch", append([]string{"--parsable", "--exclude=n1", "--mem=10", "-o", "out.%j"}, options...)...)
	}
	failing := submit("-J", "run", "-w", "n[2-3]", "--no-requeue", "--wrap", "srun "+s.rank)
	s.awaitStarts(failing, "n2", "n3")
	requeued := submit("--exclude=n[1-2,4]", "--wrap", "srun "+s.rank)
	s.awaitStarts(requeued, "n3")
	singleton := submit("-J", "run", "--dependency=singleton", "--wrap", "true")
	cleanup := submit("--dependency=afternotok:"+failing, "--wrap", "true")

	s.Dev("kill", "n3")
	outcome := func(id string) func() string { return s.output("sacct", "-DXnP", "-oState,FailedNode", "-j", id) }
	s.await(failing, outcome(failing), "NODE_FAIL|n3")
	s.await(failing, s.output("scontrol", "show", "job", failing), "JobState=NODE_FAIL", "FailedNode=n3")
	s.await(singleton, outcome(singleton), "COMPLETED|")
	s.await(cleanup, outcome(cleanup), "COMPLETED|")
	s.await(requeued, outcome(requeued), "NODE_FAIL|n3", "PENDING")
	s.Dev("start", "n3")
	s.awaitStarts(requeued, "n3 n3")
	s.finish(requeued)
}

// Each fault must outlast an extension and node_fail_after_s, so the test sleeps.
func TestHeavyAnOrdinaryJobSelfFencesOnlyOnANodeThatIsCutOff(t *testing.T) {
	const failAfter, extension = 20 * time.Second, 40 * time.Second
	if !cluster.OwnNetwork(t) {
		return
	}
	c, networks := cluster.UpInNetworks(t, 3, "--controllers", "1", "--lease", "3s", "--fence-window", "2s")
	s := &site{Cluster: c, t: t, api: c.Client(), rank: c.Script("rank", rank)}
	s.configure(func(c *apiv1.Configuration) { c.Settings.NodeFailAfterS = uint32(failAfter.Seconds()) })
	c.AwaitWitnesses()
	id := s.submit(s.rank)
	s.awaitStarts(id, "n2")
	checkUndisturbed := func() {
		s.await(id, s.output("sinfo", "-hn", "n2", "-o", "%T|"), "allocated|")
		s.await(id, s.output("scontrol", "show", "job", id), "JobState=RUNNING", "Restarts=0")
		s.awaitStarts(id, "n2")
	}

	s.Eventually(patience, "the idle witnesses have watchdogs", func() bool { return s.Watchdog("n1") != 0 && s.Watchdog("n3") != 0 })
	s.Dev("kill", "c1")
	for _, node := range []string{"n1", "n2", "n3"} {
		s.Dev("kill", node, "--agent-only")
	}
	time.Sleep(extension + 2*failAfter)
	for _, process := range []string{"c1", "n1", "n2", "n3"} {
		s.Dev("start", process)
	}
	checkUndisturbed()
	c.AwaitWitnesses()

	s.Silence("n2")
	time.Sleep(extension + 2*failAfter)
	s.Dev("resume", "n2")
	checkUndisturbed()

	c.AwaitWitnesses()
	networks.Cut("n2", "management", "training")
	s.awaitStarts(id, "n2 n3")
	s.finish(id)
}
