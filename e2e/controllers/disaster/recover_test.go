package disaster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestOneControllerOfThreeSurvivesAndTheOtherTwoComeBackLater(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 3)
	c1, c2, c3, n1 := s.Host("c1"), s.Host("c2"), s.Host("c3"), s.Host("n1")
	s.startPageJobs()
	records := s.records("c1")
	s.expectRefusal("c1", "muster cluster recover --yes", "has a quorum")
	c1.Must("muster host stop")
	s.expectRefusal("c1", "muster cluster recover --yes", "quorum")
	unknown := s.continuePageJobs("c2") // c1 misses this
	for _, lost := range []*hosts.Host{c2, c3, s.Host("n3")} {
		lost.Kill()
	}
	c1.Must("muster host start")
	s.expectRefusal("c1", "muster cluster recover < /dev/null", "not confirmed")

	s.RunPage(page, "Recover from one controller", "Wait for the nodes", "Decide on held jobs")
	if got := s.records("c1"); got != records {
		t.Errorf("the records are\n%s\nwant\n%s", got, records)
	}
	s.finishPageJobs(unknown)

	// While the new controller is down, the old two form a quorum and accept a job, and a node is pointed at them.
	c1.Must("muster host stop")
	c2.Must("muster host start")
	c3.Must("muster host start")
	s.submit("c2", "zombie", "-w n1", "true")
	n1.Must("sed -i 's/" + c1.Address + ":/" + c2.Address + ":/' " + n1.Layout.AgentConfig() + "; muster host restart")
	s.awaitOutput("n1", "cat "+n1.Layout.LogDir()+"/*agent*", "refusing a controller that a restore has replaced")
	if outcome := n1.Run("MUSTER_TIMEOUT=2 squeue"); outcome.Code == 0 {
		t.Errorf("a command on the node used an old controller:\n%s", outcome.Stdout)
	}

	c1.Must("muster host start")
	for _, old := range []*hosts.Host{c2, c3} {
		s.awaitOutput(old.Name, "cat "+filepath.Join(old.Layout.ControllerDir(), "quarantine"), "the cluster was restored without this controller")
	}
	if outcome := c2.Run("muster host restart"); outcome.Code == 0 || !strings.Contains(outcome.Stderr, "restored without this controller") {
		t.Errorf("the restart of an old controller: exit %d\n%s", outcome.Code, outcome.Stderr)
	}
	s.expectRefusal("c2", "muster cluster recover --yes", "restored without this controller")
	s.RunPage(page, "Add controllers")
	s.awaitState("c3", s.submit("c2", "fresh", "-w n1", "true"), "COMPLETED")
	s.expectRuns(0, "zombie")
}

func TestControllersThatAllChangeAddressFindEachOtherAndTheirNodes(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 1)
	job := s.submit("c1", "long", "--requeue", "srun sh -c 'echo run >> step.runs; "+until("finish")+"'\nsrun true")
	s.awaitRun("step")
	oldNetwork := strings.TrimSuffix(s.Host("c1").Address, "1")
	newNetwork := "127.255." + strings.Split(oldNetwork, ".")[2] + "."
	for _, name := range []string{"c1", "c2", "c3"} {
		s.Host(name).Must("muster host stop")
	}
	s.Follow(hosts.Page{
		Path: page, Sections: []string{"Change the controllers' addresses"}, Replace: []string{"10.0.0.", oldNetwork, "10.0.1.", newNetwork},
	})
	s.write("finish", "")
	s.awaitState("n1", job, "COMPLETED")
	if next := s.submit("c2", "next", "", "true"); next != "2" {
		t.Errorf("the next job is %s", next)
	}
	s.expectRuns(1, "long", "step")

	// One controller moves back, and is told nothing. Then the others restart without `join`, so the state must have every address.
	c3 := s.Host("c3")
	c3.Must("sed -i '/^join:/d; s/" + newNetwork + "/" + oldNetwork + "/g' " + c3.Layout.ConfigDir() + "/*.yaml; muster host restart")
	s.awaitOutput("c1", "muster cluster members", c3.Address+":7801")
	s.Host("c2").Must("muster host stop")
	s.Host("c1").Must("sed -i '/^join:/d' " + s.Host("c1").Layout.ControllerConfig() + "; muster host restart")
	s.awaitState("n1", s.submit("c1", "last", "", "true"), "COMPLETED")
}

// muster dev starts its controllers with flags.
func TestAControllerThatIsStartedWithFlagsIsRecoveredWithDir(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "3", "--nodes", "1")
	job := c.Must(c.Dir, "sbatch", "--parsable", "--mem=1M", "--wrap", until("finish"))
	c.WaitState(patience, job, "RUNNING")
	c.Dev("kill", "c2")
	c.Dev("kill", "c3")
	recoverC1 := []string{"cluster", "recover", "--yes", "--dir", filepath.Join(c.Dir, "c1")}
	if outcome := c.Run(c.Dir, "muster", recoverC1...); outcome.Code == 0 || !strings.Contains(outcome.Stderr, "stop that member first") {
		t.Fatalf("the recovery of a running controller: exit %d\n%s", outcome.Code, outcome.Stderr)
	}
	c.Dev("kill", "c1")
	c.Must(c.Dir, "muster", recoverC1...)
	if again := c.Must(c.Dir, "muster", recoverC1...); !strings.Contains(again, "nothing to recover") {
		t.Fatalf("a second recovery:\n%s", again)
	}
	c.Dev("start", "c1")
	if err := os.WriteFile(filepath.Join(c.Dir, "finish"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	c.WaitState(patience, job, "COMPLETED")
	c.WaitState(patience, c.Must(c.Dir, "sbatch", "--parsable", "--mem=1M", "--wrap", "true"), "COMPLETED")
}

// c1 founded the cluster, so its configuration names no other controller; c2's names only c1.
func TestDoctorsRemedyBringsBackReplacedAndQuarantinedControllersWithTheirDisks(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 0)
	c1, c2, c3 := s.Host("c1"), s.Host("c2"), s.Host("c3")
	c1.Must("muster backup create lab.mbak && muster host stop && muster backup restore lab.mbak --key-file recovery.key --yes")
	c2.Must("muster join " + s.Token("controller"))
	c3.Must("muster join " + s.Token("controller"))
	c1.Kill()
	c2.Kill()
	s.awaitOutput("c3", "muster cluster recover --yes", "join two more")
	followRemedy := func(h *hosts.Host) {
		t.Helper()
		s.awaitOutput(h.Name, "muster host status || echo failed", "failed")
		s.awaitOutput(h.Name, "muster host status", "not ready: quarantined: ")
		if out := h.Run("muster doctor host").Stdout; !strings.Contains(out, "muster-controller is quarantined") || !strings.Contains(out, "`muster join`") {
			t.Fatalf("doctor on %s says\n%s", h.Name, out)
		}
		c3.Must("muster join-token create --role controller")
		h.Must("muster join " + s.Token("controller") + " && muster host status")
	}
	c1.Must("muster host start")
	followRemedy(c1)
	c2.Must("muster join " + s.Token("controller"))

	// This one is still a member, and its host keeps its keys.
	c2.Must("muster host stop controller && echo damaged > " + c2.Layout.ControllerDir() + "/quarantine")
	followRemedy(c2)
	s.awaitOutput("c1", "muster doctor cluster", "3 healthy voters")
}
