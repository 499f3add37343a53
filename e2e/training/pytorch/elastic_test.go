package pytorch

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// submitExample returns the job's id, and a function that reads its output. The job avoids n1, whose agent authenticates the test's commands.
func submitExample(t *testing.T, c *cluster.Cluster, name, args string, options ...string) (id string, output func() string) {
	t.Helper()
	dir := examples(t)
	answer := c.RunWith(cluster.Command{
		Name: "sbatch", Dir: c.Dir, Args: append(append([]string{"--parsable", "--exclude=n1", "--output=out.%j"}, options...), filepath.Join(dir, name+".sbatch")),
		Env: []string{"EXAMPLES=" + dir, "PYTHON=" + python, "TRAIN_ARGS=" + args},
	})
	if answer.Code != 0 {
		t.Fatalf("sbatch: exit %d: %s", answer.Code, answer.Stderr)
	}
	id = strings.TrimSpace(answer.Stdout)
	return id, func() string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "out."+id)) // It is missing at first.
		return string(text)
	}
}

// The global batch is the same at every size, so the losses differ from an undisturbed training's only by rounding.
func TestAnElasticTrainingGoesFromFourNodesToThreeAndBack(t *testing.T) {
	c := cluster.Up(t, "--nodes", "5")
	state, _, undisturbed := train(t, c, filepath.Join(examples(t), "ddp.sbatch"), "ddp", "--dir undisturbed --steps 300")
	if state != "COMPLETED" {
		t.Fatalf("%s:\n%s", state, undisturbed)
	}
	id, output := submitExample(t, c, "ddp", "--dir elastic --steps 300 --pace 0.1 --save-every 20",
		"--nodes=2-4", "--ntasks-per-node=1", "--gpus-per-node=1", "--elastic", "--grow-interval=1s", "--checkpoint-dir=elastic", "--signal=TERM@120")
	await := func(text string) {
		t.Helper()
		c.Eventually(cluster.Slack(2*time.Minute), "the output has "+text, func() bool { return strings.Contains(output(), text) })
	}
	await("step 50 loss")
	c.Dev("kill", "n4")
	await("step 100 loss")
	c.Dev("start", "n4")
	c.WaitState(cluster.Slack(3*time.Minute), id, "COMPLETED")

	sizes := regexp.MustCompile(`(?m)^\d+ processes`).FindAllString(output(), -1)
	if fmt.Sprint(sizes) != "[4 processes 3 processes 4 processes]" || strings.Count(output(), "resumed at step") != 2 {
		t.Errorf("the training ran with %v:\n%s", sizes, output())
	}
	got := losses(t, output())
	for step, text := range losses(t, undisturbed) {
		want, _ := strconv.ParseFloat(text, 64)
		if loss, err := strconv.ParseFloat(got[step], 64); err != nil || math.Abs(loss-want) > 0.002 {
			t.Errorf("the loss of step %v is %q, and %v in a training that nobody disturbed", step, got[step], want)
		}
	}
}
