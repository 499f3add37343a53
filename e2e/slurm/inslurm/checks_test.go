//go:build integration

package inslurm

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestHeavyAStartNamesBadNodesAndGoesOnWithoutThem(t *testing.T) {
	if _, err := exec.LookPath("iptables"); err != nil {
		t.Skip("install iptables")
	}
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3})
	s.copyPrograms()
	s.write("two.sbatch", "#!/bin/bash\n#SBATCH -N2\nsrun $SECRET\nsrun echo $SECRET on $SLURM_JOB_NODELIST\nmuster doctor\n")
	start := func(ports string) string {
		return s.run("SECRET=planted-value sbatch --parsable -N3 --no-kill --wrap 'muster start --ports=" + ports + " --spares=1 two.sbatch'")
	}
	// The mounts are in the namespaces of single nodes, and end with them.
	mountOverTmp := func(node, options string) {
		s.runAs(root, "srun -w "+node+" mount -t tmpfs -o "+options+" test $TMPDIR")
	}
	s.runAs(root, "iptables -A INPUT -p tcp -d 127.0.1.1 --dport 61000:62999 -j DROP")
	s.runAs(root, "iptables -A INPUT -p tcp -d 127.0.1.2 --dport 61000:61999 -j REJECT")
	s.expect(s.awaitExit(start("61000-61999"), "1"), `failure on n1: .* 127.0.1.1:61\d+: no answer. Remedy: give --ports`,
		`failure on n2: .* connection refused`, `leaves 1 of the 2 nodes`)
	const unpackReport = "tar -xOf $(muster bug-report two.muster)"
	s.expect(s.run(unpackReport), "SLURM_VERSION", `"status": "failure"`, "leaves 1 of the 2 nodes")

	mountOverTmp("n2", "noexec")
	mountOverTmp("n3", "size=1m")
	s.expect(s.awaitExit(start("62000-62999"), "0"), "going on without n1$", `^planted-value on n\[2-3\]$`,
		`warning on n2: .*: mounted noexec`, `warning on n3: .* MiB free`, `^Failures: 0`)
	report := s.run(unpackReport)
	s.expect(report, "host enrolled")
	for _, secret := range []string{"planted-value", "PRIVATE KEY", "muster1."} {
		if strings.Contains(report, secret) {
			t.Errorf("the report has %s", secret)
		}
	}

	must(t, s.slurm.KillNode("n2")) // Slurm has not noticed, and allocates it.
	s.awaitOutput(start("63000-63999"), `(?s)failure on n2: Slurm cannot launch.*^planted-value on n\[1,3\]$`)
}
