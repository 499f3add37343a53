package pytorch

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// The training saves locally every 10 steps, and to shared storage every 150. The lost node is the first, which also coordinates the copies.
// It is not n1, whose agent authenticates the test's commands.
func TestATrainingThatLosesANodeResumesFromItsLocalCheckpoint(t *testing.T) {
	script := filepath.Join(examples(t), "ddp.sbatch")
	c := cluster.Up(t, "--nodes", "4")
	state, _, undisturbed := train(t, c, script, "ddp", "--dir undisturbed --steps 280")
	if state != "COMPLETED" {
		t.Fatalf("%s:\n%s", state, undisturbed)
	}
	answer := c.RunWith(cluster.Command{
		Name: "sbatch", Dir: c.Dir, Args: []string{"--parsable", "--requeue", "--exclude=n1", "--checkpoint-dir=disturbed", "--local-dir=10M", script},
		Env: []string{"EXAMPLES=" + filepath.Dir(script), "PYTHON=" + python,
			"TRAIN_ARGS=--dir disturbed --steps 280 --pace 0.1 --save-every 150 --local-every 10"},
	})
	if answer.Code != 0 {
		t.Fatalf("sbatch: exit %d: %s", answer.Code, answer.Stderr)
	}
	id := strings.TrimSpace(answer.Stdout)
	output := func() string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "ddp-"+id+".out")) // it is missing at first
		return string(text)
	}
	c.Eventually(cluster.Slack(2*time.Minute), "step 200 is trained", func() bool { return strings.Contains(output(), "step 200 loss") })
	c.Dev("kill", c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", "%B"))
	c.WaitState(cluster.Slack(3*time.Minute), id, "COMPLETED", "FAILED", "CANCELLED", "TIMEOUT", "NODE_FAIL")
	if state, exit := c.JobState(id); state != "COMPLETED" {
		t.Fatalf("%s %s:\n%s", state, exit, output())
	}

	match := regexp.MustCompile(`(?m)^resumed at step (\d+)$`).FindStringSubmatch(output())
	if match == nil {
		t.Fatalf("it did not resume:\n%s", output())
	}
	if step, _ := strconv.Atoi(match[1]); step < 170 || !strings.Contains(output(), "the local checkpoint of step "+match[1]) {
		t.Errorf("it resumed at step %d, want a local checkpoint near step 200:\n%s", step, output())
	}
	if want, got := losses(t, undisturbed), losses(t, output()); len(want) != 29 || !maps.Equal(got, want) {
		t.Errorf("the losses are %v, and %v in a training that nobody disturbed", got, want)
	}
	if told := c.Must(c.Dir, "muster", "postmortem", id); !strings.Contains(told, "from step "+match[1]+" (a local checkpoint)") {
		t.Errorf("the postmortem does not name the local checkpoint:\n%s", told)
	}
}
