//go:build integration

package examples

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

var (
	epochLine    = regexp.MustCompile(`epoch (\d+) on 2 processes`)
	goodAccuracy = regexp.MustCompile(`training accuracy 0\.9[2-9]`)
)

func TestTrainingRecipesResumeOnTwoNodes(t *testing.T) {
	recipes := []struct{ name, environment string }{{"lightning", "pytorch"}, {"accelerate", "pytorch"}, {"jax", "orbax"}}
	// go test sees only the files that the process outside the network looks at.
	cluster.Bin(t)
	for _, recipe := range recipes {
		repositoryFiles(t, "examples/"+recipe.name+"/train.*")
	}
	if !cluster.OwnNetwork(t) { // the frameworks listen on every address
		return
	}
	cluster.IP(t, "link set lo up")
	shared := cluster.Up(t, "--controllers", "1", "--nodes", "2", "--kill-grace", "2s")
	for _, recipe := range recipes {
		t.Run(recipe.name, func(t *testing.T) {
			t.Parallel()
			python := cluster.Python(t, recipe.environment, recipe.environment == "pytorch")
			output := crashAndResume(t, shared.For(t), recipe.name, python)
			before, after, restarted := strings.Cut(output, "it resumes from")
			if !restarted || !strings.Contains(before, "failing on purpose") {
				t.Fatalf("the job did not crash and resume:\n%s", output)
			}
			first := epochLine.FindStringSubmatch(after)
			if first == nil || first[1] != "3" || !goodAccuracy.MatchString(after) {
				t.Errorf("the second attempt did not continue with epoch 3 to a good accuracy:\n%s", output)
			}
		})
	}
}

// crashAndResume runs a recipe that crashes before the last of four epochs, and returns its output.
func crashAndResume(t *testing.T, c *cluster.Cluster, name, python string) string {
	t.Helper()
	script := repositoryFiles(t, "examples/"+name+"/train.sbatch")[0]
	log := filepath.Join(c.Dir, name+".out")
	outcome := c.RunWith(cluster.Command{
		Name: "sbatch", Dir: c.Dir, Timeout: cluster.Slack(2 * time.Minute),
		Args: []string{"--wait", "--output", log, "--on-failure=user-code:in-place:1", script, "--epochs", "4", "--fail-at", "3"},
		Env:  []string{"PYTHON=" + python, "EXAMPLES=" + filepath.Dir(script), "OMP_NUM_THREADS=1"},
	})
	output, err := os.ReadFile(log)
	if outcome.Code != 0 || err != nil {
		t.Fatalf("sbatch: exit %d, %v\n%s%s", outcome.Code, err, outcome.Stderr, output)
	}
	return string(output)
}
