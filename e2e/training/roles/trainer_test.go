package roles

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// trainer saves every ten steps. Its first run does what its first argument says after step 25. Its second argument makes
// the next run ignore its checkpoint, or hang or succeed before its first step.
const trainer = `#!/bin/bash
begin=${MUSTER_CHECKPOINT_STEP:-0}
[ "$2" != forgets ] || begin=0
echo "begins after $begin"
if [ "$2" = hangs ] && [ -d met ] && mkdir hung 2>/dev/null; then sleep infinity; fi
if [ "$2" = succeeds ] && [ -d met ]; then exit 0; fi
for ((step = begin + 1; step <= 40; step++)); do
  echo "step $step loss 0.$((100 - step))"
  if ((step % 10 == 0)); then
    mkdir -p saves/$step && echo weights >saves/$step/state
    muster checkpoint commit --step $step saves/$step >/dev/null
  fi
  if ((step == 25)) && mkdir met 2>/dev/null; then $1; fi
  sleep 0.3
done
`

// trainBesideAServer returns when the server is ready.
func trainBesideAServer(t *testing.T, args ...string) *job {
	c, program := upWithServer(t, "2")
	c.Script("trainer", trainer)
	policy := c.Script("policy.yaml", "limits:\n  standstill: 30s\n")
	j := submit(t, c, append([]string{exportPath(t), "--policy=" + policy, c.Script("job", `#!/bin/bash
#SBATCH -J trainer --restart-scope=role
#SBATCH hetjob
#SBATCH -J api --service --ready=http:/ --restart-scope=replica
srun --role=api `+program+` 1 &
muster role wait api
srun --role=trainer ./trainer "$@" || exit
[ "$2" != succeeds ] || sleep infinity
`)}, args...)...)
	j.mustRole("wait", "api")
	return j
}

func TestATrainerThatHangsRestartsAlone(t *testing.T) {
	t.Parallel()
	j := trainBesideAServer(t, "sleep infinity")
	servers := j.stepsOf("api")
	j.Eventually(cluster.Slack(2*time.Minute), "it has resumed", func() bool { return strings.Contains(j.output(), "begins after 20") })
	if _, attempt := j.status("api"); attempt != 1 || !maps.Equal(servers, j.stepsOf("api")) {
		t.Errorf("the server was restarted, and the job is at attempt %d", attempt)
	}
	j.WaitState(cluster.Slack(time.Minute), j.id, "COMPLETED")
	if j.wasWarnedOfItsResume() {
		t.Error("it has resumed, and was warned")
	}
}

func TestARestartedTrainerThatHangsBeforeItsFirstStepRestartsTheJob(t *testing.T) {
	t.Parallel()
	j := trainBesideAServer(t, "exit 1", "hangs")
	j.WaitState(cluster.Slack(3*time.Minute), j.id, "COMPLETED")
	if shown := j.Must(j.Dir, "muster", "show", "job", "--json", j.id); !strings.Contains(shown, "FAILURE_CLASS_HANG") {
		t.Errorf("no attempt has ended as hung: %s", shown)
	}
}

func TestARestartedTrainerThatHasNothingLeftToTrainHasFinished(t *testing.T) {
	t.Parallel()
	j := trainBesideAServer(t, "exit 1", "succeeds")
	j.Eventually(cluster.Slack(2*time.Minute), "its training counts as finished", func() bool {
		return strings.Contains(j.Must(j.Dir, "muster", "show", "job", "--json", j.id), "PHASE_FINISHED")
	})
	if _, attempt := j.status("api"); attempt != 1 {
		t.Errorf("the job is at attempt %d", attempt)
	}
}

// picker resumes from what its first argument names: the highest step, or the pointer. Its first run dies after it has saved
// step 30, and has undone a part of that with the command in its second argument.
const picker = `#!/bin/bash
newest=$(ls saves 2>/dev/null | grep snap- | tail -1)
[ "$1" = highest ] || newest=$(cat saves/CURRENT 2>/dev/null)
begin=0
[ ! -f saves/$newest/DONE ] || begin=${newest#*-}
echo "begins after $begin"
for ((step = begin + 10; step <= 40; step += 10)); do
  sleep 1.1
  mkdir -p saves/snap-$step && echo weights >saves/snap-$step/state && touch saves/snap-$step/DONE
  echo snap-$step >saves/CURRENT
  if ((step == 30)) && mkdir met 2>/dev/null; then eval "$2"; kill -9 $$; fi
done
`

func TestTheJobRestartsOnlyIfItsTrainerWouldBeMisled(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		loads, damage, begins string
		attempts              uint32
	}{
		"a torn save":      {"highest", "rm saves/snap-30/DONE", "0 20", 2},
		"an empty pointer": {"pointer", ": >saves/CURRENT", "0 30", 2},
		"no damage":        {"pointer", "true", "0 30", 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := cluster.Up(t, "--controllers=1", "--nodes=2")
			c.Script("picker", picker)
			policy := c.Script("policy.yaml", "saves: {dir: saves, name: 'snap-{step}', marker: DONE, pointers: [CURRENT]}\n")
			j := submit(t, c, exportPath(t), "--policy="+policy, c.Script("job", `#!/bin/bash
#SBATCH -J trainer --restart-scope=role
#SBATCH hetjob
#SBATCH -J api --service
srun --role=api sleep infinity &
srun --role=trainer ./picker "$@"
`), test.loads, test.damage)
			j.WaitState(cluster.Slack(time.Minute), j.id, "COMPLETED")
			var begins []string
			for line := range strings.Lines(j.output()) {
				if step, isBegin := strings.CutPrefix(line, "begins after "); isBegin {
					begins = append(begins, strings.TrimSpace(step))
				}
			}
			if _, attempts := j.status("api"); attempts != test.attempts || strings.Join(begins, " ") != test.begins {
				t.Errorf("in %d attempts, the trainer began after the steps %q", attempts, begins)
			}
		})
	}
}

func TestATrainerMayWaitForAServiceThatWorks(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers=1", "--nodes=2", "--timing=production")
	c.Script("trainer", trainer)
	c.Script("generator", `#!/bin/bash
until [ -d met ]; do sleep 1; done
for _ in {1..70}; do head -c 250K /dev/zero >rollout; sleep 1; done
echo >answer
sleep infinity
`)
	policy := c.Script("policy.yaml", "limits:\n  standstill: 30s\n")
	j := submit(t, c, exportPath(t), "--policy="+policy, c.Script("job", `#!/bin/bash
#SBATCH -J trainer
#SBATCH hetjob
#SBATCH -J generator --service
mkfifo answer
srun --role=generator ./generator &
srun --role=trainer ./trainer "cat answer"
`))
	j.WaitState(cluster.Slack(2*time.Minute), j.id, "COMPLETED")
	if _, attempt := j.status("generator"); attempt != 1 {
		t.Errorf("the job has needed %d attempts", attempt)
	}
}

func TestATrainerThatStartsOverGetsAWarning(t *testing.T) {
	t.Parallel()
	j := trainBesideAServer(t, "exit 1", "forgets")
	j.WaitState(cluster.Slack(time.Minute), j.id, "COMPLETED")
	if !j.wasWarnedOfItsResume() {
		t.Error("it has started over unnoticed")
	}
}

func (j *job) wasWarnedOfItsResume() bool {
	return strings.Contains(j.Must(j.Dir, "muster", "show", "job", "--json", j.id), "RESUMED_EARLIER")
}
