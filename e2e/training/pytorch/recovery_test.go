package pytorch

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// lossLine is what the training says of a step.
var lossLine = regexp.MustCompile(`(?m)^step (\d+) loss (\S+)$`)

// losses returns them by step; what was trained twice must have been the same twice.
func losses(t *testing.T, output string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, m := range lossLine.FindAllStringSubmatch(output, -1) {
		if before, ok := all[m[1]]; ok && before != m[2] {
			t.Errorf("the loss of step %s is %s, and was %s before the restart", m[1], m[2], before)
		}
		all[m[1]] = m[2]
	}
	return all
}

// rank returns the process that trains as one rank of a job: the one without children that has its variables.
func rank(t *testing.T, c *cluster.Cluster, job string, n int) int {
	t.Helper()
	pid := 0
	c.Eventually(cluster.Slack(time.Minute), fmt.Sprintf("rank %d of job %s trains", n, job), func() bool {
		files, err := filepath.Glob("/proc/[0-9]*/environ")
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			env, err := os.ReadFile(file)
			if err != nil || !bytes.Contains(env, []byte("SLURM_JOB_ID="+job+"\x00")) || !bytes.Contains(env, fmt.Appendf(nil, "SLURM_PROCID=%d\x00", n)) ||
				!bytes.Contains(env, []byte(c.Dir)) {
				continue
			}
			command, err := os.ReadFile(filepath.Join(filepath.Dir(file), "cmdline"))
			if err == nil && bytes.Contains(command, []byte("train.py\x00")) && bytes.HasPrefix(command, []byte(python)) {
				pid, err = strconv.Atoi(filepath.Base(filepath.Dir(file)))
				return err == nil
			}
		}
		return false
	})
	return pid
}

// TestATrainingThatLosesARankGoesOnByItself kills one rank. The job begins again from its newest checkpoint, and the training learns what it would have learned.
func TestATrainingThatLosesARankGoesOnByItself(t *testing.T) {
	script := filepath.Join(examples(t), "ddp.sbatch")
	c := cluster.Up(t, "--nodes", "2")
	state, _, undisturbed := train(t, c, script, "ddp", "--dir undisturbed --steps 200")
	if state != "COMPLETED" {
		t.Fatalf("%s:\n%s", state, undisturbed)
	}
	answer := c.RunWith(cluster.Command{
		Name: "sbatch", Dir: c.Dir, Args: []string{
			"--parsable", "--requeue", "--open-mode=append", "--on-failure=user-code:in-place", "--checkpoint-dir=disturbed", script,
		},
		Env: []string{"EXAMPLES=" + filepath.Dir(script), "PYTHON=" + python, "TRAIN_ARGS=--dir disturbed --steps 200 --pace 0.05"},
	})
	if answer.Code != 0 {
		t.Fatalf("sbatch: exit %d: %s", answer.Code, answer.Stderr)
	}
	id := strings.TrimSpace(answer.Stdout)
	saved := filepath.Join(c.Dir, "disturbed", "step-00000100.pt")
	c.Eventually(cluster.Slack(2*time.Minute), "step 100 is saved", func() bool { _, err := os.Stat(saved); return err == nil })
	if err := syscall.Kill(rank(t, c, id, 1), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.WaitState(cluster.Slack(3*time.Minute), id, "COMPLETED", "FAILED", "CANCELLED", "TIMEOUT", "NODE_FAIL")
	text, err := os.ReadFile(filepath.Join(c.Dir, "ddp-"+id+".out"))
	if err != nil {
		t.Fatal(err)
	}
	output := string(text)
	if state, exit := c.JobState(id); state != "COMPLETED" || exit != "0:0" {
		t.Fatalf("%s %s:\n%s", state, exit, output)
	}
	if !regexp.MustCompile(`(?m)^resumed at step 1[05]0$`).MatchString(output) {
		t.Errorf("it did not resume at step 100 or 150:\n%s", output)
	}
	want, got := losses(t, undisturbed), losses(t, output)
	for step, loss := range want {
		if got[step] != loss {
			t.Errorf("the loss of step %s is %q, and %q in a training that nobody disturbed", step, got[step], loss)
		}
	}
	if len(want) != 21 {
		t.Errorf("%d steps were told", len(want))
	}
	learned(t, output)
	if listed := c.Must(c.Dir, "muster", "checkpoint", "list", id); !strings.Contains(listed, "disturbed/step-00000200.pt") || !strings.Contains(listed, "torch-save") {
		t.Errorf("the ledger does not have the last checkpoint:\n%s", listed)
	}
}
