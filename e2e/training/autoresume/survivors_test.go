package autoresume

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The ranks ignore SIGTERM and never notice the crash, like those that wait in one of NCCL's collectives.
func TestARestartWaitsForTheChecksButNotForStuckRanks(t *testing.T) {
	s := startSite(t, 4)
	s.configure(func(c *apiv1.Configuration) { c.Settings.KillGraceS, c.Settings.RecoveryGraceS = 3600, 1 })
	id := s.submit(`srun sh -c "trap '' TERM; exec `+s.rank+`"`, "-N2", "--auto-resume", "--checkpoint-dir=out")
	s.awaitStarts(id, "n2", "n3")

	t.Log("the check fails on the node that scans for checkpoints meanwhile")
	s.touch("link-down.n2", "once.n3")
	s.awaitStarts(id, "n2 n4", "n3 n3")
	s.await(id, s.output("muster", "postmortem", id), "node n2: fabric: port 1 is down", "task 1 on node n3 exited")
	s.checkDrained("n2")
	s.finish(id)
}

func TestARestartDoesNotWaitForStuckRanksBesideTheCrashedOne(t *testing.T) {
	s := startSite(t, 3)
	s.configure(func(c *apiv1.Configuration) { c.Settings.KillGraceS, c.Settings.RecoveryGraceS = 3600, 1 })
	for _, nodes := range []string{"n2", "n[2-3]"} {
		id := s.submit(`srun sh -c "trap '' TERM; exec `+s.rank+`"`, "-w", nodes, "--ntasks-per-node=2", "--auto-resume")
		s.awaitStarts(id, "n2", "n2")
		s.touch("once.n2")
		s.awaitStarts(id, "n2 n2", "n2 n2")
		s.finish(id)
	}
}
