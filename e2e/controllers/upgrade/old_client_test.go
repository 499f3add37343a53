package upgrade

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestAnOldClientKeepsTheSettingsThatItDoesNotKnow(t *testing.T) {
	old := release.Previous(t).Build(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	run := func(lines string) string {
		shell := exec.CommandContext(t.Context(), "sh", "-ec", lines)
		shell.Dir, shell.Env = c.Dir, append(c.Env, "OLD="+old)
		out, err := shell.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", lines, err, out)
		}
		return string(out)
	}
	before := run(`scontrol update PartitionName=main AllowGroups=root MaxCPUsPerNode=4
		{ sacctmgr -i add qos gold MaxTRESPerNode=cpu=4 MaxJobs=3; sacctmgr -i add account lab GrpWall=1000
		  sacctmgr -i add user root account=lab GrpWall=500; } >/dev/null 2>&1
		muster cluster export --no-version`)
	for _, lines := range []string{
		`$OLD/muster cluster export >old.yaml; $OLD/muster apply --prune -f old.yaml`,
		`$OLD/slurm/sacctmgr dump dev file=old.cfg; $OLD/slurm/sacctmgr -i load file=old.cfg clean`,
	} {
		said := run(lines)
		after := run("muster cluster export --no-version")
		for _, value := range []string{"allow_groups: [root]", "max_cpus_per_node: 4", "node_cpus: 4", "wall: 1000m", "wall: 500m"} {
			if !strings.Contains(before, value) || !strings.Contains(after, value) {
				t.Fatalf("%s said:\n%s\n%q is not in both\n%s\nand\n%s", lines, said, value, before, after)
			}
		}
	}
	if after := run("scontrol update PartitionName=main AllowGroups=ALL; muster cluster export"); strings.Contains(after, "allow_groups") {
		t.Errorf("a new client cannot clear a field:\n%s", after)
	}
}
