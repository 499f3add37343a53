package recovery

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
)

func TestARestartedCommandReadsItsInputAgain(t *testing.T) {
	c := cluster.Up(t, "--nodes", "1")
	count := c.Script("count", `#!/bin/sh
lines=$(wc -l)
[ $MUSTER_ATTEMPT = 2 ] && echo lines=$lines
`)
	run := func(line string) (output string, err error) {
		ctx, cancel := context.WithTimeout(t.Context(), cluster.Slack(time.Minute))
		defer cancel()
		shell := exec.CommandContext(ctx, "bash", "-c", "seq 100000 > numbers; "+line)
		shell.Dir, shell.Env, shell.WaitDelay = c.Dir, c.Env, time.Second
		text, err := shell.CombinedOutput()
		return string(text), err
	}
	const options = " --on-failure=user-code:requeue:1 "
	for _, line := range []string{
		"srun" + options + count + " < numbers",
		"cat numbers | srun" + options + count,
		"srun --input=<(cat numbers)" + options + count,
		"cat numbers | muster run" + options + count,
	} {
		if output, err := run(line); err != nil || !strings.Contains(output, "lines=100000\n") {
			t.Errorf("%s: %v\n%s", line, err, output)
		}
	}

	for _, command := range []string{"srun --job-name=srun", "muster run --name=run"} {
		_, name, _ := strings.Cut(command, "=")
		output, err := run("head -c 70M /dev/zero | " + command + options + count)
		if err == nil || !strings.Contains(output, "give the input as a file") {
			t.Errorf("%s with more input than is kept: %v\n%s", command, err, output)
		}
		c.Eventually(cluster.Slack(30*time.Second), "the job of "+command+" is cancelled", func() bool {
			return strings.HasPrefix(c.Must(c.Dir, "sacct", "-nXP", "-o", "state", "--name", name), "CANCELLED")
		})
	}
}
