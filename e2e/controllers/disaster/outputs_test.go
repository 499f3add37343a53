package disaster

import (
	"strings"
	"testing"
)

func TestNoDependentRunsWithOutputsThatARestoreHasOutdated(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1 := s.Host("c1")
	publishesTwice := func(name string) string {
		return "muster output set model=early; echo run >> " + name + "-early.runs; " + until("publish") +
			"; muster output set model=final; echo run >> " + name + "-final.runs"
	}
	producers := map[string]string{
		"ended":   s.submit("c1", "ended", "", publishesTwice("ended")),
		"running": s.submit("c1", "running", "", publishesTwice("running")+"; "+until("finish")+"; muster output set loss=1"),
	}
	for name, job := range producers {
		s.submit("c1", name+"-user", "--begin=now+1day --dependency=afterok:"+job, "echo $MUSTER_OUTPUT_MODEL > "+name+".model")
		s.awaitRun(name + "-early")
	}
	c1.Must("muster backup create lab.mbak")
	s.write("publish", "")
	s.awaitRun("running-final")
	s.awaitState("c1", producers["ended"], "COMPLETED")
	c1.Wipe()

	c1.Must("muster backup restore lab.mbak --key-file recovery.key")
	s.write("finish", "")

	for name, job := range producers {
		s.awaitOutput("c1", "muster cluster held | grep ' "+name+" '", "outputs that it published were lost")
		c1.Must("scontrol update StartTime=now JobId=$(squeue -h -o %i -n " + name + "-user)")
		s.awaitOutput("c1", "squeue -h -o %r -n "+name+"-user", "Dependency")
		c1.Must("scontrol release " + job)
		s.Eventually("the dependent has run", func() bool { return s.read(name+".model") != "" })
		if got := strings.TrimSpace(s.read(name + ".model")); got != "final" {
			t.Errorf("the dependent of %s got the model %q", name, got)
		}
	}
}
