package autoresume

import (
	"fmt"
	"strings"
	"testing"
)

func TestACrashedGroupRestartsAloneAndAHopelessOneStaysDown(t *testing.T) {
	s := startSite(t, 8)
	id := s.submit("srun "+s.rank, "-N6", "--group-size=2", "--auto-resume", "--mail-type=FAIL")
	s.awaitStarts(id, "n2", "n3", "n4", "n5", "n6", "n7")

	t.Log("a group crashes once")
	s.touch("once.n5")
	s.awaitStarts(id, "n2", "n3", "n4 n4", "n5 n5", "n6", "n7")

	t.Log("a group crashes, and the check finds the link of its other node down")
	s.touch("link-down.n6", "once.n7")
	s.awaitStarts(id, "n2", "n3", "n4 n4", "n5 n5", "n6 n8", "n7 n7")
	s.await(id, s.output("muster", "postmortem", id), "group 1, user-code", "group 2, hardware: node n6: fabric: port 1 is down")

	t.Log("a group keeps crashing, on whichever nodes")
	if said := s.output("muster", "nodes", "resume", "n6")(); !strings.Contains(said, "n6 gets jobs although it still has a fault") {
		t.Errorf("the resume of a faulty node says %q", said)
	}
	s.touch("bad.n4", "bad.n5", "bad.n6")
	s.remove("link-down.n6")
	s.await(id, s.file("out."+id), "warning: group 1 stays down while the others run")
	s.await(id, s.output("muster", "show", "job", id), "replica group 1 is down")
	s.await(id, s.file("mail"), "runs without replica group 1", "muster release "+id)

	t.Log("a release starts it again, and the job completes without it when it fails again")
	starts := len(s.startsOf(id, 2))
	s.Must(s.Dir, "muster", "release", id)
	s.awaitStart(id, 2, starts+1)
	s.await(id, s.output("muster", "why", id), "runs without replica group 1")
	s.awaitStarts(id, "n2", "n3")
	s.finish(id)
}

// replica trains to step 40, and group 0 saves. Group 1 is killed at step 15 of its first start.
const replica = `#!/bin/bash
for ((step = $(cat saved.$SLURM_JOB_ID || echo 0) + 1; step <= 40; step++)); do
	echo "step: $step/40  loss: 2.5"; sleep 0.2
	case $MUSTER_ATTEMPT.$MUSTER_GROUP.$MUSTER_GROUP_RESTARTS.$step in 1.1.0.15) kill -9 $$; esac
	if ((MUSTER_GROUP == 0 && step % 10 == 0)); then
		mkdir -p saves.$SLURM_JOB_ID; echo weights > saves.$SLURM_JOB_ID/$step
		muster checkpoint commit saves.$SLURM_JOB_ID/$step --step $step; echo $step > saved.$SLURM_JOB_ID
	fi
done
`

func TestAGroupsTrainerThatIsKilledBehindAPipeIsNoSuccess(t *testing.T) {
	s := startSite(t, 4)
	program := s.Script("replica", replica)
	for shell, want := range map[string]string{"bash": "was killed by signal 9", "bash -o pipefail": "attempt 1 of 1"} {
		script := fmt.Sprintf("srun %s -c '%s | tee log.$MUSTER_GROUP'; echo done", shell, program)
		id := s.submit(script, "-N3", "--group-size=1", "--auto-resume", "--progress-pattern=auto")
		s.finish(id)
		s.await(id, s.output("muster", "postmortem", id), want)
		s.await(id, s.file("saved."+id), "40")
	}
}

func TestAGroupThatCannotBeCompletedGivesUpItsNodes(t *testing.T) {
	s := startSite(t, 17)
	id := s.submit("srun "+s.rank, "-N15", "--group-size=5", "--spares=1")
	s.awaitStart(id, 14, 1)
	s.AwaitWitnesses()
	s.KillTogether("n7", "n8")
	s.await(id, s.output("muster", "show", "job", id), "replaced by n17", "no replacement yet")
	s.AwaitWitnesses()
	s.Dev("kill", "n12")
	runningSteps := func() string {
		return fmt.Sprint(len(strings.Fields(s.Must(s.Dir, "squeue", "-hs", "-o", "%i")))-1, " groups")
	}
	s.await(id, s.output("muster", "show", "job", id), "left the stopped group")
	s.await(id, runningSteps, "2 groups")
	s.awaitStarts(id, "n2", "n3", "n4", "n5", "n6")

	t.Log("the third group runs again when it gets nodes")
	s.Dev("start", "n7")
	s.Dev("start", "n8")
	s.await(id, runningSteps, "3 groups")
	s.finish(id)
}

func TestAGroupDoesNotInheritTheScriptsMasterAddress(t *testing.T) {
	s := startSite(t, 3)
	id := s.submit(`export MASTER_ADDR=first; srun sh -c 'echo "group $MUSTER_GROUP meets at $MASTER_ADDR"'`, "-N2", "--group-size=1")
	s.await(id, s.file("out."+id), "MASTER_ADDR is ignored", "group 0 meets at 127.", "group 1 meets at 127.")
}
