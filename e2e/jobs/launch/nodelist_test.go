package launch

import (
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// A job lacks the variable if its list is too long for exec.
func TestScontrolNamesTheNodesOfAJobWithoutItsNodeListVariable(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	script := `unset SLURM_JOB_NODELIST SLURM_NODELIST; scontrol show hostnames "$SLURM_JOB_NODELIST"; scontrol show hostlist`
	if out := c.Run(c.Dir, "salloc", "-Q", "-N2", "sh", "-c", script); out.Stdout != "n1\nn2\nn[1-2]\n" {
		t.Errorf("%+v", out)
	}
}
