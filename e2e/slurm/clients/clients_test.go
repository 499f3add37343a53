//go:build integration

package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// scriptTimeout ends a client that hangs. Lightning, which imports PyTorch in two attempts, is the slowest.
const scriptTimeout = 2 * time.Minute

// shutdownTime is kept for stopping the cluster.
const shutdownTime = 20 * time.Second

func TestClientsOfSlurmWorkUnmodified(t *testing.T) {
	// go test sees only the files that the process outside the network looks at.
	cluster.Bin(t)
	cluster.Files(t, "testdata/*/*")
	config := cluster.Files(t, "testdata/cluster.json")[0]
	library := cluster.Files(t, "testdata/expect.sh")[0]
	if !cluster.OwnNetwork(t) {
		return
	}
	cluster.IP(t, "link set lo up")
	c := cluster.Up(t, "--controllers", "1", "--nodes", "5", "--cpus", "16", "--topology", "5x1", "--kill-grace", "2s", "--config", config)

	// These run one at a time and before the programs, because they count and cancel all jobs of the user.
	for _, script := range cluster.Files(t, "testdata/commands/*.sh") {
		t.Run("commands/"+strings.TrimSuffix(filepath.Base(script), ".sh"), func(t *testing.T) {
			if _, err := exec.LookPath("jq"); err != nil {
				t.Skip("needs jq to read JSON")
			}
			runScript(t, c, "bash", "-c", `. "$0"; trap end_jobs EXIT; . "$1"`, library, script)
		})
	}
	for _, program := range []struct{ script, environment string }{
		{"lightning_requeue", "pytorch"},
		{"submitit_jobs", "clients"},
		{"submitit_timeout", "clients"},
		{"submitit_preemption", "clients"},
		{"dask_workers", "clients"},
		{"parsl_blocks", "clients"},
	} {
		t.Run("programs/"+program.script, func(t *testing.T) {
			t.Parallel()
			python := cluster.Python(t, program.environment, true)
			runScript(t, c, python, cluster.Files(t, "testdata/programs/"+program.script+".py")[0])
		})
	}
	t.Run("programs/snakemake_workflow", func(t *testing.T) {
		t.Parallel()
		version, err := exec.Command("snakemake", "--version").Output()
		if err != nil || !strings.HasPrefix(string(version), "7.") {
			t.Skipf("needs Snakemake 7, which has --slurm: run .ci/install-frameworks as root on Debian 12 (version %q, %v)", version, err)
		}
		runScript(t, c, "bash", "-c", `. "$0"; . "$1"`, library, cluster.Files(t, "testdata/programs/snakemake_workflow.sh")[0])
	})
}

// runScript runs a program with the cluster's commands on its PATH, in a directory of its own that is kept with the cluster's logs.
func runScript(t *testing.T, c *cluster.Cluster, name string, args ...string) {
	t.Helper()
	dir := filepath.Join(c.Dir, "work", t.Name())
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	timeout := cluster.Slack(scriptTimeout)
	if deadline, ok := t.Deadline(); ok { // past it the test panics, and leaves the cluster running
		timeout = min(timeout, time.Until(deadline)-shutdownTime)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	process := exec.CommandContext(ctx, name, args...)
	process.Dir = dir
	process.Env = append(process.Env, c.Env...)
	process.Env = append(process.Env, "HOME="+dir, "USER=root", "PYTHONDONTWRITEBYTECODE=1", "OMP_NUM_THREADS=1",
		fmt.Sprintf("PATIENCE_S=%.0f", timeout.Seconds()/2))
	process.WaitDelay = time.Second // a client's children may keep its output open
	output, err := process.CombinedOutput()
	if process.ProcessState == nil || !process.ProcessState.Success() {
		t.Errorf("in %s: %v\n%s", dir, err, output)
	}
}
