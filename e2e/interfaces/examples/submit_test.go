package examples

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestTheGoExampleSubmitsOnceAndReturnsOutputAndExitCode(t *testing.T) {
	program := filepath.Join(t.TempDir(), "submit")
	mustRun(t, "go", append([]string{"build", "-o", program}, repositoryFiles(t, "examples/submit/*.go")...)...)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	token := createToken(t, c)
	environment := outsideEnvironment(t,
		"MUSTER_TOKEN="+token.Token, "MUSTER_CONTROLLERS="+strings.Join(token.Controllers, ","), "MUSTER_CA_FILE="+c.Script("ca.pem", token.CAPEM))
	script := c.Script("job.sh", "#!/bin/sh\n#SBATCH -N2\necho on $SLURM_JOB_NUM_NODES nodes\nexit 3\n")
	other := c.Script("other.sh", "#!/bin/sh\n")
	for _, test := range []struct {
		script, output string
		exitCode       int
	}{
		{script, "job 1 (repeated: false)\non 2 nodes\n", 3},
		{script, "job 1 (repeated: true)\non 2 nodes\n", 3},
		{other, "IDEMPOTENCY_KEY_REUSED: ", 1},
	} {
		command := exec.CommandContext(t.Context(), program, "run-7/task-3", test.script)
		command.Dir, command.Env = c.Dir, environment
		output, err := command.CombinedOutput()
		if command.ProcessState.ExitCode() != test.exitCode || !strings.HasPrefix(string(output), test.output) {
			t.Errorf("%v, with the output:\n%s\nwant exit code %d and:\n%s", err, output, test.exitCode, test.output)
		}
	}
}
