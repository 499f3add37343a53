package roles

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// trainer saves every ten steps. Its first run does what its first argument says after step 25, and with a second argument it
// ignores its checkpoint.
const trainer = `#!/bin/bash
begin=${MUSTER_CHECKPOINT_STEP:-0}
[ -z "$2" ] || begin=0
echo "begins after $begin"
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
srun --role=trainer ./trainer "$@"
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
