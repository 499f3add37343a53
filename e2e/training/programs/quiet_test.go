//go:build integration

package programs

import (
	"os"
	"strings"
	"testing"
	"time"
)

const noTraining = `for i in 1 2 3 4; do echo "Downloading: $((25 * i))%|##| $i/4 [00:05<00:05]"; sleep 5; done
srun sleep 3600`

func TestNoSoundJobIsKilledInAnHourOfSilence(t *testing.T) {
	if os.Getenv("MUSTER_TEST_QUIET") == "" {
		t.Skip("takes over an hour; run make test-quiet")
	}
	cases := []struct {
		name    string
		program *program
		script  string
		// The program obeys order at step, if there is one.
		step     int
		order    string
		stepTime time.Duration
	}{
		{"evaluation", trainer, trainer.command, 25, "evaluate", time.Second},
		{"export", loop, "python train_loop.py\npython quiet.py export", 0, "", time.Second},
		{"first save", trainer, trainer.command, 10, "save", time.Second},
		{"compile at a restart", loop, loop.command, atStart, "compile", time.Second},
		// The program prints every tenth step, so its pauses grow to five minutes.
		{"slow steps", loop, loop.command, 35, "take ten times as long", 3 * time.Second},
		{"no training", loop, noTraining, 0, "", 0},
	}
	site := startNodes(t, 2)
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			j := newJob(t, site.For(t), c.program, c.name)
			j.stepTime, j.quietTime = c.stepTime, 70*time.Minute
			needsRestart := c.order != "" && c.step == atStart
			if needsRestart {
				j.planStop(hangStep)
			} else if c.order != "" {
				j.planStop(c.step)
				j.order(c.step, c.order)
			}
			j.submit(c.script, append(c.program.options(), "--cpus-per-task=4", "--mem=8G")...)
			if needsRestart {
				j.awaitStop(hangStep)
				j.order(atStart, c.order)
				crash(j, hangStep)
			}
			j.await("the job completes", func() bool { return strings.HasPrefix(j.state(), "COMPLETED") })
			shown := j.must("muster", "show", "job", j.id)
			t.Log(shown)
			if strings.Contains(shown, "hang: ") {
				t.Error("the job was killed as hung")
			}
		})
	}
}
