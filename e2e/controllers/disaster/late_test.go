package disaster

import (
	"fmt"
	"testing"
	"time"
)

// The controller is restored at a new address under a name that the nodes know as removed. n2 joined after the backup, and is pointed
// to the controller only when placement has resumed.
func TestJobsOfALateNodeAreAdoptedByAControllerWithARemovedName(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	s.Host("c1").Must("muster hosts remove --unlisted spare; muster backup create lab.mbak")
	s.joinNode("n2")
	step := func(name string) string { return "srun sh -c 'echo run >> " + name + ".runs; " + until("finish") + "'" }
	alone := s.submit("c1", "alone", "-w n2", step("alone-step")+"\nsrun touch alone.done")
	gang := s.submit("c1", "gang", "-w n[1-2] -N2", step("gang-step"))
	s.awaitRun("alone-step")
	s.Eventually("both tasks of the gang run", func() bool { return s.read("gang-step.runs") == "run\nrun\n" })
	s.Host("c1").Wipe()
	// Agents accept the name only with a certificate from after their last list of hosts, and a certificate's time has whole seconds.
	nextSecond := time.Now().Truncate(time.Second).Add(time.Second)
	s.Eventually("the next second has begun", func() bool { return time.Since(nextSecond) > 100*time.Millisecond })

	s.Host("spare").Must("muster backup restore lab.mbak --key-file recovery.key")
	s.awaitOutput("spare", "muster cluster status", "job "+gang+" waits for the report of n2")
	fresh := s.submit("spare", "fresh", "", "true")
	address := s.Host("spare").Must("muster cluster members --json | grep -o '\"apiAddress\": *\"[^\"]*' | sed 's/.*\"//'")
	n2 := s.Host("n2")
	n2.Must(fmt.Sprintf("sed -i 's/^controllers:.*/controllers: %s/' %s/agent.yaml; muster host restart", address, n2.Layout.ConfigDir()))
	for _, job := range []string{alone, gang} {
		s.awaitState("spare", job, "RUNNING")
	}
	s.write("finish", "")
	for _, job := range []string{alone, gang, fresh} {
		s.awaitState("spare", job, "COMPLETED")
	}
	s.expectRuns(1, "alone", "alone-step", "gang", "fresh")
	s.expectRuns(2, "gang-step")
}
