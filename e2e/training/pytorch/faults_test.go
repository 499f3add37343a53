package pytorch

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// trainWithFault runs testdata/faulty.py on four of five nodes to its end, and returns its output and postmortem.
func trainWithFault(t *testing.T, fault, path string, options ...string) (output, report string) {
	program := filepath.Join(examples(t), "train.py")
	if fault == "sleep" { // It mostly waits.
		t.Parallel()
	}
	wrapper, err := filepath.Abs("testdata/faulty.py")
	fatal.On(t, err)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "5")
	script := fmt.Sprintf("PATH=%s:$PATH srun %s %s %s %s --steps 200 --save-every 10 --pace 0.1", path, python, wrapper, fault, program)
	options = append(options, "--parsable", "-N4", "--checkpoint-dir=checkpoints", "-o", "out",
		`--progress-pattern=^step (?P<step>\d+) loss (?P<loss>\S+)`, "--wrap", script)
	id := c.Must(c.Dir, "sbatch", options...)
	c.WaitState(cluster.Slack(3*time.Minute), id, "COMPLETED")
	text, err := os.ReadFile(filepath.Join(c.Dir, "out"))
	fatal.On(t, err)
	learned(t, string(text))
	return string(text), c.Must(c.Dir, "muster", "postmortem", id)
}

func wantAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func TestPySpyShowsTheLineAtWhichOneRankSleeps(t *testing.T) {
	path := filepath.Join(cmp.Or(os.Getenv("MUSTER_FRAMEWORKS"), "/opt/muster-frameworks"), "py-spy", "bin")
	if _, err := os.Stat(filepath.Join(path, "py-spy")); err != nil || os.Geteuid() != 0 {
		t.Skipf("needs root, and py-spy in %s; .ci/install-frameworks installs it", path)
	}
	source, err := os.ReadFile("testdata/faulty.py")
	fatal.On(t, err)
	before, _, _ := strings.Cut(string(source), "# the line that hangs")
	output, report := trainWithFault(t, "sleep", path, "--requeue") // A minute's pause is then a hang; --auto-resume would wait for ten.
	odd := fmt.Sprintf("Odd stacks on n3:\n    rank 2\n      faulty_loss (faulty.py:%d)", strings.Count(before, "\n")+1)
	wantAll(t, report, "attempt 1 of 2: hang", odd, "Stacks on n[1-2,4]:", "backward", "node n3 has stalled first")
	wantAll(t, output, "resumed at step 70")
}

func TestHeavyATrainingThatPrintsNaNResumesFromBeforeIt(t *testing.T) {
	output, report := trainWithFault(t, "nan", "/bin", "--auto-resume", "--checkpoint-accept=nan") // The log alone must show it.
	// The checkpoint of step 70 is too close to the NaN of step 75, and those from 80 on have it.
	wantAll(t, output, "step 80 loss nan", "resumed at step 60")
	wantAll(t, report, "its loss is not a number; the last good step was 70")
}
