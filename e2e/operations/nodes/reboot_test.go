package nodes

import (
	"os"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// withRebootProgram restarts the agent with a program that records its call and then runs more commands. It returns the flag.
func (a *agent) withRebootProgram(more string) (flag string) {
	a.s.t.Helper()
	flag = "--reboot-program=" + a.s.Script(a.name+"-reboot", "#!/bin/sh\necho $SLURM_NODE_NAME >> "+a.dir+".reboots\n"+more+"\n")
	a.restart(flag)
	a.s.Eventually(patience, a.name+" can reboot", func() bool { return a.s.node(a.name).Spec.GetCanReboot() })
	return flag
}

func (a *agent) reboots() int {
	calls, _ := os.ReadFile(a.dir + ".reboots") // Absent before the first call.
	return strings.Count(string(calls), a.name+"\n")
}

func (a *agent) awaitReboots(count int) {
	a.s.t.Helper()
	a.s.Eventually(patience, "the reboot program of "+a.name+" runs", func() bool { return a.reboots() >= count })
}

func TestANodeRebootsOnceAndOnlyWhenIdle(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 2)
	s.refused("scontrol reboot n2", "no reboot program") // A development node never reboots the machine.
	n2 := s.takeOver("n2")
	program := n2.withRebootProgram("")
	running := s.startJob("-w n2")

	s.must("scontrol reboot n2")
	s.awaitNode("n2", "mixed@ reboot requested")
	s.await("sinfo -h -R", "")
	s.must("scontrol cancel_reboot n2")
	s.awaitNode("n2", "mixed none")

	s.follow("Reboot when idle", 0)
	s.await("scontrol show node n2", "...State=MIXED+DRAIN+REBOOT_REQUESTED...NextState=RESUME...")
	waiting := s.must("sbatch --parsable -w n2 --wrap true")
	leader := s.Leader()
	s.Dev("kill", leader)
	s.Dev("start", leader)
	if n2.reboots() != 0 {
		t.Fatal("the node was rebooted under a job")
	}
	running.finish()
	s.follow("Reboot when idle", 1)
	n2.awaitReboots(1)

	s.Dev("kill", s.Leader())
	n2.restart(program)
	n2.awaitLog("started before the agent restarted")
	s.WaitState(patience, waiting, "PENDING")
	n2.boot(program)
	s.WaitState(patience, waiting, "COMPLETED")
	s.awaitNode("n2", "idle none")
	if n := s.node("n2"); n2.reboots() != 1 || len(n.Faults) != 0 {
		t.Errorf("%d reboots, and the failures %v", n2.reboots(), n.Faults)
	}
}

func TestRebootingNodesAreNoMassOutage(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 4) // One overdue node is the limit.
	n2, n3 := s.takeOver("n2"), s.takeOver("n3")
	program := n2.withRebootProgram("")
	n3.withRebootProgram("")
	s.refused("muster nodes reboot --all --next-state down --reason bios", "node n1 has no reboot program", "node n4 has no")
	for _, a := range []*agent{n2, n3} {
		a.awaitReboots(1)
		a.stop()
	}
	s.Dev("kill", "n4")
	s.awaitNode("n4", "down* ...not responding...")
	n2.boot(program)
	s.awaitNode("n2", "drained bios : reboot complete")
}

func TestARebootThatFailsOrTimesOutIsReported(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 2)
	n2 := s.takeOver("n2")
	n2.withRebootProgram("echo the BMC is busy; exit 3")
	s.must("muster nodes reboot n2")
	s.awaitNode("n2", "drained reboot failed: n2-reboot exited with code 3: the BMC is busy")
	s.must("scontrol update nodename=n2 state=resume")

	program := n2.withRebootProgram("")
	s.must("muster nodes reboot n2")
	n2.awaitReboots(2)
	n2.stop()
	s.configure(func(c *apiv1.Configuration) { c.Settings.RebootTimeoutS = 1 })
	s.awaitNode("n2", "down* reboot timed out")
	n2.start(program)
	s.awaitNode("n2", "drained reboot failed: the machine did not restart within ...")
	if n2.reboots() != 2 {
		t.Errorf("two requests ran the program %d times", n2.reboots())
	}
}
