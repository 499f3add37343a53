package recovery

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func runShell(t *testing.T, c *cluster.Cluster, line string) (output string, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), cluster.Slack(time.Minute))
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", line)
	shell.Dir, shell.Env, shell.WaitDelay = c.Dir, c.Env, time.Second
	text, err := shell.CombinedOutput()
	return string(text), err
}

func TestARestartedCommandReadsItsInputAgain(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	count := c.Script("count", `#!/bin/sh
lines=$(wc -l)
[ $MUSTER_ATTEMPT = 2 ] && echo lines=$lines
`)
	const options = " --on-failure=user-code:requeue:1 "
	for _, line := range []string{
		"srun" + options + count + " < numbers",
		"cat numbers | srun" + options + count,
		"srun --input=<(cat numbers)" + options + count,
		"cat numbers | muster run" + options + count,
	} {
		if output, err := runShell(t, c, "seq 100000 > numbers; "+line); err != nil || !strings.Contains(output, "lines=100000\n") {
			t.Errorf("%s: %v\n%s", line, err, output)
		}
	}

	for _, command := range []string{"srun --job-name=srun", "muster run --name=run"} {
		_, name, _ := strings.Cut(command, "=")
		output, err := runShell(t, c, "head -c 70M /dev/zero | "+command+options+count)
		if err == nil || !strings.Contains(output, "give the input as a file") {
			t.Errorf("%s with more input than is kept: %v\n%s", command, err, output)
		}
		c.Eventually(cluster.Slack(30*time.Second), "the job of "+command+" is cancelled", func() bool {
			return strings.HasPrefix(c.Must(c.Dir, "sacct", "-nXP", "-o", "state", "--name", name), "CANCELLED")
		})
	}
}

func TestACommandReportsAStreamThatFails(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	for _, command := range []string{"srun", "muster run"} {
		for redirected, want := range map[string]string{" wc -c < .": "is a directory", " echo text > /dev/full": "no space left on device"} {
			if output, err := runShell(t, c, command+redirected); err == nil || !strings.Contains(output, want) {
				t.Errorf("%s%s: %v\n%s", command, redirected, err, output)
			}
		}
		if output, err := runShell(t, c, command+" wc -c 0> /dev/null"); err != nil {
			t.Errorf("%s with the stdin that nohup leaves: %v\n%s", command, err, output)
		}
	}
}

func TestOnlyAnExplicitTruncateDropsTheOutputOfEarlierAttempts(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	c.Script("task", "#!/bin/sh\necho $MUSTER_ATTEMPT\n[ $MUSTER_ATTEMPT = 2 ]\n")
	const restart = " --on-failure=user-code:requeue:1 "
	for _, line := range []string{
		"sbatch -W" + restart + `--wrap 'srun -o kept ./task; srun -o kept%t ./task
			srun --open-mode=truncate -o step ./task; srun --open-mode=truncate -o step%t ./task'`,
		"sbatch -W --open-mode=truncate" + restart + "--wrap 'srun -o job ./task; srun -o job%t ./task'",
		"srun --open-mode=truncate -o alone" + restart + "./task",
	} {
		if output, err := runShell(t, c, line); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, output)
		}
	}
	for name, want := range map[string]string{
		"kept": "1\n2\n", "kept0": "1\n2\n", "step": "2\n", "step0": "2\n", "job": "2\n", "job0": "2\n", "alone": "2\n",
	} {
		text, err := os.ReadFile(filepath.Join(c.Dir, name))
		if got := restartNotice.ReplaceAllString(string(text), ""); err != nil || got != want {
			t.Errorf("%s holds %q, want %q; error %v", name, text, want, err)
		}
	}
}

var restartNotice = regexp.MustCompile(`(?m)^muster: attempt .*\n`)
