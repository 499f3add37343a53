package autoresume

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const repairRules = `settings:
  repairs:
    - faults: [link]
      after_s: 0
      actions:
        - {kind: program, command: [/bin/sh, -c, "echo $MUSTER_FAULT >> %[1]s/tried; echo no such port; exit 3"]}
        - {kind: program, command: [/bin/sh, -c, "%[2]s/muster dev mend --dir %[1]s $MUSTER_NODE"]}
    - {faults: [gpu/GPU_XID_79], after_s: 0, actions: [{kind: gpu_reset}]}
`

func TestBrokenDevicesAreBlamedAndRepairedUntilTheyKeepFailing(t *testing.T) {
	s := startSite(t, 4)
	s.Must(s.Dir, "muster", "apply", "-f", s.Script("repairs.yaml", fmt.Sprintf(repairRules, s.Dir, cluster.Bin(t))))
	id := s.submit("srun -K "+s.rank, "--requeue", "-N2", "--gpus-per-node=8")
	s.awaitStarts(id, "n2", "n3")
	node := func(name string) func() string { return s.output("muster", "nodes", "show", name) }
	failures := func(by string) func() string { return s.output("muster", "failures", "--by", by) }

	t.Log("a crash on a dead link; the first action fails, and the second repairs it")
	s.Dev("break", "n3", "--link", "1")
	s.touch("once.n2")
	s.awaitStarts(id, "n2 n2", "n3 n4")
	s.await(id, s.output("muster", "postmortem", id), "hardware", "node n3: link: port mlx5_1/1 is down")
	s.await(id, node("n3"), "failed: sh exited with code 3: no such port", "returned to service")
	if tried := s.read("tried"); tried != "link/LINK_DOWN\n" {
		t.Errorf("the first action has run for %q", tried)
	}

	t.Log("a GPU fails, and is reset")
	s.Dev("break", "n4", "--gpu", "5")
	s.awaitStarts(id, "n2 n2 n2", "n3 n4 n3")
	s.await(id, node("n4"), "gpu_reset", "returned to service")

	t.Log("it fails again")
	s.Dev("break", "n4", "--gpu", "5")
	s.await(id, node("n4"), "needs a person: gpu: XID 79")
	s.await(id, s.output("muster", "cluster", "status"), "the automatic repair of n4 has given up")
	s.await(id, failures("cause"), "link/LINK_DOWN", "gpu/GPU_XID_79", "interruptions of jobs 2", "automatic repairs 2")
	if ranking := strings.Split(failures("node")(), "\n"); !strings.HasPrefix(ranking[1], "n4") {
		t.Errorf("the nodes to send back are %q", ranking)
	}
	s.Dev("mend", "n4")
	s.Must(s.Dir, "muster", "nodes", "repaired", "n4", "--reason", "new GPU")
	s.await(id, s.output("sinfo", "-hN", "-nn4", "-o%T"), "idle")
	s.await(id, failures("incident"), "repaired by hand", "new GPU")

	t.Log("a port is retired")
	s.Must(s.Dir, "muster", "apply", "-f", s.Script("repairs.yaml", "settings: {repairs: []}"))
	s.Dev("break", "n4", "--link", "0")
	s.await(id, node("n4"), "FAILED link/LINK_DOWN")
	s.Must(s.Dir, "muster", "nodes", "accept", "n4")
	s.await(id, func() string { return fmt.Sprint(strings.Contains(node("n4")(), "LINK_DOWN")) }, "false")
	s.await(id, s.output("sinfo", "-hN", "-nn4", "-o%T"), "idle")
	s.finish(id)
}

func TestAThoroughCheckFindsWhatKeepsFailingAJob(t *testing.T) {
	s := startSite(t, 4)
	const check = `settings: {health_checks: [{name: burn-in, command: [/bin/sh, -c, "echo >> %s/ran.$MUSTER_NODE; test $MUSTER_NODE != n3"], times: [on_repeated_failure]}]}`
	s.Must(s.Dir, "muster", "apply", "-f", s.Script("check.yaml", fmt.Sprintf(check, s.Dir)))
	id := s.submit(`sleep 2; case $(scontrol show hostnames) in
*n3*) for step in $(seq 600); do echo "step: $step  loss: nan"; sleep 1; done;; esac`, "--auto-resume", "-N2")
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "COMPLETED")
	s.await(id, s.output("muster", "postmortem", id), "its loss is not a number", "attempt 3 of 4: hardware", "node n3: burn-in")
	if ran := s.read("ran.n2"); ran != "\n" {
		t.Errorf("the thorough check ran %d times", len(ran))
	}
}

func TestAFailureInTheFirstOrLastLineFailsTheJob(t *testing.T) {
	s := startSite(t, 4)
	for script, pattern := range map[string]string{
		"echo CUDA error": "--failure-pattern=CUDA error",
		"echo step 1 loss 1; sleep 3; echo step 2 loss nan": `--progress-pattern=step (?P<step>\d+) loss (?P<loss>\S+)`,
	} {
		id := s.submit(script, pattern)
		s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "FAILED")
	}
}
