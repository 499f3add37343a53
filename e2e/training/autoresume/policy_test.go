package autoresume

import (
	"strings"
	"testing"
)

func TestAJobObservesUntilItsOwnerLetsItAct(t *testing.T) {
	s := startSite(t, 2)
	state := func(id string) func() string { return s.output("sacct", "-XnP", "-oState", "-j", id) }
	policy := func(id string) func() string { return s.output("muster", "policy", "show", id) }

	t.Log("a crash fails a job that observes, which records the restart that it did not get")
	id := s.submit("srun "+s.rank, "--auto-resume=observe")
	s.awaitStarts(id, "n2")
	s.touch("once.n2")
	s.await(id, state(id), "FAILED")
	s.await(id, policy(id), "observe: the job runs as with --requeue", ": crash\n", "Muster would  restart the job")
	s.await(id, s.output("muster", "show", "job", id), "observing", "crash (only recorded)")
	s.awaitStarts(id, "n2")

	t.Log("the same crash restarts a job whose owner has ended observing while it ran")
	id = s.submit("srun "+s.rank, "--auto-resume=observe", "--policy", s.Script("policy.yaml", "limits: {standstill: 2m}\n"))
	s.awaitStarts(id, "n2")
	s.Must(s.Dir, "muster", "policy", "set", id, "--act", "nan-loss=off", "busy-silence=8h")
	s.await(id, policy(id), "act: Muster acts", "standstill=2m", "busy-silence=8h", "Findings")
	s.awaitStarts(id, "n2")
	s.touch("once.n2")
	s.awaitStarts(id, "n2 n2")
	s.await(id, policy(id), "Muster did  restart the job")

	t.Log("a restart lets it observe again, and keeps the rest of its policy")
	s.Must(s.Dir, "muster", "restart", id, "--now", "--auto-resume=observe")
	s.awaitStarts(id, "n2 n2 n2")
	asJSON := strings.Join(strings.Fields(s.Must(s.Dir, "muster", "policy", "show", id, "--json")), "")
	s.await(id, func() string { return asJSON }, `"mode":"observe"`, `"nan-loss":"off"`, `"standstill":120`, `"acted":true`)
	s.finish(id)
}
