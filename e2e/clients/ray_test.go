//go:build integration

package clients

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
)

func TestTheRayRecipeResumesAfterANodeFailure(t *testing.T) {
	python := cluster.Python(t, "ray", false)
	script, program := cluster.Files(t, "../../examples/ray/ray.sbatch")[0], cluster.Files(t, "../../examples/ray/count.py")[0]
	if !cluster.OwnNetwork(t) {
		return
	}
	cluster.IP(t, "link set lo up")
	c := cluster.Up(t, "--controllers=1", "--nodes=3", "--lease=4s", "--fence-window=2s", "--kill-grace=2s")
	export := "--export=ALL,RAY_OPTIONS=--object-store-memory=80000000,PATH=" + filepath.Dir(python) + ":" + cluster.Bin(t) + "/slurm:" + cluster.Bin(t) + ":/usr/bin:/bin"
	job := strings.TrimSpace(c.Must(c.Dir, "sbatch", "--parsable", export, script, python, program, "12"))
	read := func() string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "ray-"+job+".out"))
		return string(text)
	}
	c.Eventually(cluster.Slack(time.Minute), "the second round is saved", func() bool { return strings.Contains(read(), "round 2 ran") })
	c.Dev("kill", "n2")
	c.WaitState(cluster.Slack(2*time.Minute), job, "COMPLETED")
	output := read()
	if !regexp.MustCompile(`(?s)ran on n1 n2.*attempt 2.*ran on n1 n3.*round 12 ran`).MatchString(output) || strings.Count(output, "round 1 ran") != 1 {
		t.Errorf("the output:\n%s", output)
	}
}
