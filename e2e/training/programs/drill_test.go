//go:build integration

package programs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// drill runs a script whose training outlasts the test, and checks the drill's exit code and output.
func drill(t *testing.T, p *program, script string, wantCode int, want string, options ...string) *job {
	t.Parallel()
	j := newJob(t, startCluster(t, p), p, "drilled")
	j.stepTime = time.Second
	j.submit("sed -i 's/^STEPS = 80$/STEPS = 8000/' task.py train_jax.py\n"+script, append(options, "--auto-resume")...)
	got := j.cluster.RunWith(cluster.Command{Name: "muster", Args: []string{"drill", j.id}, Stdin: "y\n", Timeout: 5 * patience})
	t.Log(got.Stdout, got.Stderr)
	if got.Code != wantCode || !regexp.MustCompile(want).MatchString(got.Stdout) {
		t.Fatalf("exit code %d; want %d, and a match of %s", got.Code, wantCode, want)
	}
	return j
}

func TestHeavyDrillPassesSoundPrograms(t *testing.T) {
	t.Parallel()
	for _, p := range knownPrograms {
		t.Run(p.name, func(t *testing.T) {
			var options []string
			if p.signal != "" { // Lightning takes the save of a notice for "last" only by a link, which needs the directory.
				options = []string{"--signal=" + p.signal, "--checkpoint-dir=out"}
			}
			j := drill(t, p, p.command, 0, `\ncrash( +[\d.]+ s){5}\nnotice( +[\d.]+ s){5}\n`, options...)
			if runs := readRecord(j.dir); len(runs) != 3 || runs[1].first <= 10 || runs[2].first < runs[1].last {
				t.Errorf("by its own record the program has trained %v", runs)
			}
		})
	}
}

func TestHeavyDrillDoesNotPassLightningThatSkipsItsSaveOfANotice(t *testing.T) {
	want := `resume confirmed +not yet seen: .*\n +remedy: muster restart \d+ --checkpoint-dir=/`
	drill(t, lightning, lightning.command, 1, want, "--signal="+lightning.signal)
}

func TestHeavyDrillNamesFaultAndRemedy(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		program       *program
		script        string
		options       []string
		fault, remedy string
		isHeld        bool
	}{
		"never loads": {
			program: trainer, script: "sed -i 's/(resume_from_checkpoint=checkpoint)/()/' train_trainer.py\n" + trainer.command,
			fault: "resume confirmed +no: attempt 2 went back", remedy: "resume_from_checkpoint=", isHeld: true,
		},
		"fails beside its saves": {
			program: loop, script: "sed -i 's/, exist_ok=True//' train_loop.py\n" + loop.command,
			fault: "resume confirmed +no: attempt 2 failed", remedy: "muster postmortem",
		},
		"has no handler": {
			program: loop, script: "sed -i '/^signal.signal/d' train_loop.py\n" + loop.command,
			fault: "notice saves +no: attempt 2 ran on in its grace period", remedy: "SIGTERM handler",
		},
		"hides its crash": {
			program: loop, script: "python train_loop.py | tee log", options: []string{"--step-failures=ignore"},
			fault: "crash restarts +no: the script exited with 0", remedy: "pipefail",
		},
		"may not restart": {
			program: loop, script: loop.command, options: []string{"--on-failure=user-code:fail"},
			fault: "crash restarts +no: its rule", remedy: "--on-failure",
		},
	} {
		t.Run(name, func(t *testing.T) {
			j := drill(t, c.program, c.script, 1, c.fault+`.*\n +remedy: .*`+c.remedy, c.options...)
			if c.isHeld {
				j.awaitHoldByDrill()
			} else if state := j.state(); atRest.MatchString(state) {
				t.Errorf("the job is %s", state)
			}
		})
	}
}

func (j *job) awaitHoldByDrill() {
	j.cluster.Eventually(patience, "the job is held", func() bool { return strings.Contains(j.state(), "PENDING "+heldReason) })
}

// forgetful starts over, once the test lets it, and would then save over its only checkpoint on SIGTERM.
const forgetful = `#!/bin/bash
save() { echo $step >state; muster checkpoint commit state --step $step; }
trap 'save; exit' TERM
while [ -e state -a ! -e go ]; do sleep 0.1; done
for step in $(seq 9999); do
	echo "step $step loss 0.5"
	if [ $step = 40 ]; then save; fi
	sleep 0.5
done
`

func TestHeavyDrillProtectsSavesWithoutItsCommandAndItsLeader(t *testing.T) {
	skipOtherShares(t)
	t.Parallel()
	if os.Getenv(isolatedVariable) != "" {
		cluster.IP(t, "link set lo up")
	}
	c := cluster.Up(t, "--nodes", "1")
	j := newJob(t, c, &program{}, "forgetful")
	j.write("train.sh", forgetful)
	j.id = strings.TrimSpace(j.must("sbatch", "--parsable", "--auto-resume", "--wrap", "srun bash train.sh"))
	j.awaitScan(40)
	for _, answer := range []struct{ typed, want string }{{"\n", "not confirmed"}, {"y\n", "waited 2s for the program's first step"}} {
		got := c.RunWith(cluster.Command{Name: "muster", Args: []string{"drill", "--wait=2s", j.id}, Stdin: answer.typed})
		if got.Code != 1 || !strings.Contains(got.Stderr, answer.want) || !strings.Contains(got.Stderr, "may overwrite its saves") {
			t.Fatalf("after the answer %q: %+v", answer.typed, got)
		}
	}
	leader := c.Leader()
	c.Dev("kill", leader)
	j.state() // It waits for the next leader.
	j.write("go", "")
	j.awaitHoldByDrill()
	saved, err := os.ReadFile(filepath.Join(j.dir, "state"))
	fatal.On(t, err)
	if string(saved) != "40\n" {
		t.Errorf("the checkpoint of step 40 was overwritten with step %s", saved)
	}
}
