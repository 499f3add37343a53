//go:build integration

package console

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// useMockGPUs gives the nodes of the next cluster NVML's mock GPUs, of which the first is 88 % busy. It returns the value of --gpus.
// Without the mock, which needs a C compiler, the GPUs are declared and have no samples.
func useMockGPUs(t *testing.T) (declaredGPUs string, hasSamples bool) {
	t.Helper()
	probe := filepath.Join(cluster.Bin(t), "muster-gpu")
	if output, _ := exec.Command(probe, "inventory", "--mock", "dgxh100").Output(); !strings.Contains(string(output), "GPU-") {
		return "8", false
	}
	faults := filepath.Join(t.TempDir(), "faults.json")
	if err := os.WriteFile(faults, []byte(`{"gpus": {"0": {"utilization_percent": 88}}}`), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Setenv("MUSTER_GPU_PROBE", probe+" --mock dgxh100:%n --interval 1s --mock-faults "+faults)
	return "0", true
}

func TestAHeterogeneousJobIsFollowedByRankAndIntoTheArchive(t *testing.T) {
	declaredGPUs, hasSamples := useMockGPUs(t)
	c := startCluster(t, "--controllers", "1", "--nodes", "2", "--gpus", declaredGPUs, "--config", writeArchivingConfig(t))
	c.Eventually(cluster.Slack(patience), "n2 has its GPUs", func() bool {
		return strings.Contains(c.Run(c.Dir, "sinfo", "-h", "-n", "n2", "-o", "%G").Stdout, "gpu")
	})
	task := c.Script("task.sh", `#!/bin/sh
echo "hello from rank $SLURM_PROCID"
echo "warning of rank $SLURM_PROCID" >&2
until [ -e more ]; do sleep 0.2; done
echo "more from rank $SLURM_PROCID"
until [ -e finish ]; do sleep 0.2; done
`)
	job := c.Must(c.Dir, "sbatch", "--parsable", "--nodelist=n1", ":", "--nodelist=n2", "--gpus-per-node=8", "--wrap", "srun --het-group=0,1 "+task)
	createFile := func(name string) {
		if err := os.WriteFile(filepath.Join(c.Dir, name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	b := openBrowser(t)
	b.logIn(loginLink(c))
	b.open("/jobs/" + job)
	b.waitText("#details", "Component 0\nn1")
	b.waitText("#details", "Component 1\nn2")

	// Only the second component has GPUs.
	b.waitColumn("#gpus td:first-child", "n2")
	if hasSamples {
		b.waitText("#gpus", "11%")
	} else {
		b.waitText("#gpus", "No measurement")
	}

	// The form chooses one rank, whose output grows without a reload.
	b.waitFor(`document.querySelector('[name=step] option[value="0"]')`)
	b.actOn("[name=step]", `e.value = "0"`)
	b.fill("[name=rank]", "1\r")
	b.waitColumn(".job-log", "hello from rank 1\n")
	b.markDocument()
	createFile("more")
	b.waitColumn(".job-log", "hello from rank 1\nmore from rank 1\n")
	b.requireNoReload()
	b.screenshot("job-heterogeneous")
	b.open("/jobs/" + job + "?step=0&rank=0&stream=stderr")
	b.waitColumn(".job-log", "warning of rank 0\n")

	// The archived job keeps its page, from which it can be requeued.
	waitArchived(t, c, 1, func() { createFile("finish") })
	b.open("/jobs/" + job)
	b.waitText("#job-state", "Completed")
	b.waitText("#attempt-1", "Completed")
	b.waitText("#goodput", "Useful")
	b.waitText("#steps", "task.sh")
	b.waitText("#details", "Component 1\nn2")
	b.waitText(".job-log", "more from rank 1")
	b.screenshot("job-archived")
	b.click("#requeue")
	b.click("#confirm")
	b.waitText("#attempt-2", "Completed")
}
