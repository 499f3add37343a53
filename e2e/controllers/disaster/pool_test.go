package disaster

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// addPool defines the nodes p[1-4]. The programs start no machine, and add their nodes to resume.calls and suspend.calls.
func (s *site) addPool() {
	for _, program := range []string{"resume", "suspend"} {
		s.write(program, "#!/bin/sh\necho \"$1\" >> \"$0.calls\"\n")
	}
	s.write("pools.yaml", fmt.Sprintf("node_pools:\n  - name: cloud\n    nodes: p[1-4]\n    shape: {cpus: 2, memory: 1G}\n"+
		"    programs: {resume: %s, suspend: %s}\n", filepath.Join(s.Shared, "resume"), filepath.Join(s.Shared, "suspend")))
	s.Host("c1").Must("chmod +x resume suspend; muster apply -f pools.yaml")
}

func TestAnOperatorEndsAPoolsWaitAfterARestore(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	s.addPool()
	s.Host("c1").Must("muster backup create lab.mbak")
	s.Host("c1").Wipe()
	s.Host("n1").Wipe()
	c1 := s.Host("c1")
	c1.Must("muster backup restore lab.mbak --key-file recovery.key")
	if early := c1.Run("muster pools down p1"); early.Code == 0 || !strings.Contains(early.Stderr, "before every node has reported") {
		t.Errorf("while n1 is missing: exit %d\n%s%s", early.Code, early.Stdout, early.Stderr)
	}
	c1.Must("muster nodes fenced n1 --reason off")

	for i, step := range []struct{ command, output, waiting string }{
		{"muster pools down p1", "Powering down p1", "p[1-4]"},
		{"muster pools down --when-idle p2", "Powering down when idle: p2", "p[2-4]"},
		{"scontrol update NodeName=p3 State=POWER_DOWN", "", "p[3-4]"},
	} {
		s.awaitOutput("c1", "muster cluster status", "may have started machines for "+step.waiting)
		if output := c1.Must(step.command); output != step.output {
			t.Fatalf("%s prints %q, want %q", step.command, output, step.output)
		}
		s.awaitOutput("c1", "cat suspend.calls", fmt.Sprint("p", i+1))
	}
	s.awaitOutput("c1", "muster cluster status", "may have started machines for p4")
	c1.Must("muster nodes resume p4")
	s.Eventually("the alarm has cleared", func() bool {
		return !strings.Contains(c1.Must("muster cluster status || true"), "may have started machines")
	})
	if calls := s.read("suspend.calls"); strings.Contains(calls, "p4") {
		t.Errorf("the resumed node was suspended: %q", calls)
	}
	s.submit("c1", "first", "-w p4", "true")
	s.awaitOutput("c1", "cat resume.calls", "p4")
	if drained := c1.Must("sinfo -hR -n 'p[1-3]'"); strings.Contains(drained, "restored state") {
		t.Errorf("suspended nodes are still drained: %s", drained)
	}
}
