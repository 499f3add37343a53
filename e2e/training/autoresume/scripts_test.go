package autoresume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// shellTrainer takes a directory, the attempt in which it crashes, and resume arguments, which it records.
const shellTrainer = `#!/bin/bash
dir=$1 crashes=$2; shift 2
echo "$MUSTER_ATTEMPT $dir [${2#$PWD/}] [${MUSTER_CHECKPOINT_PATH#$PWD/}]" >> record
mkdir -p $dir; sleep 0.6; echo weights > $dir/step-$MUSTER_ATTEMPT
muster checkpoint commit $dir/step-$MUSTER_ATTEMPT --step $MUSTER_ATTEMPT
test $MUSTER_ATTEMPT != $crashes
`

// scriptJob is an --auto-resume job in a directory of its own.
type scriptJob struct {
	*cluster.Cluster
	t       *testing.T
	id, dir string
}

func submitScript(t *testing.T, c *cluster.Cluster, script string, options ...string) scriptJob {
	j := scriptJob{Cluster: c.For(t), t: t, dir: t.TempDir()}
	for name, text := range map[string]string{"train": shellTrainer, "job.sh": "#!/bin/bash\n" + script} {
		if err := os.WriteFile(filepath.Join(j.dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	options = append(options, "--parsable", "--auto-resume", "--mem=50", "job.sh")
	j.id = strings.TrimSpace(j.Must(j.dir, "sbatch", options...))
	return j
}

func (j scriptJob) awaitShown(command, text string) {
	j.t.Helper()
	j.Eventually(cluster.Slack(time.Minute), command+" shows "+text, func() bool {
		return strings.Contains(j.Run(j.dir, "muster", append(strings.Fields(command), j.id)...).Stdout, text)
	})
}

func (j scriptJob) expectRecord(want string) {
	j.t.Helper()
	j.WaitState(cluster.Slack(time.Minute), j.id, "COMPLETED")
	record, _ := os.ReadFile(filepath.Join(j.dir, "record"))
	if got := strings.ReplaceAll(strings.TrimSpace(string(record)), "\n", "; "); got != want {
		j.t.Errorf("the record is %q, want %q\n%s", got, want, j.Must(j.dir, "muster", "postmortem", j.id))
	}
}

func TestScriptsAsPeopleWriteThem(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers=1", "--nodes=2")
	const logsAndCrashes = `echo $MUSTER_ATTEMPT >> record
srun sh -c 'echo "step: 1  loss: 2.5"; test $MUSTER_ATTEMPT = 2' | tee log`
	for name, test := range map[string]struct{ script, option, record, warning string }{
		"a crash before an echo":    {"srun ./train k 1; echo done", "-N1", "1 k [] []; 2 k [] [k/step-1]", ""},
		"a logged crash behind tee": {logsAndCrashes, "-N2", "1; 2", ""},
		"Slurm's rule":              {"srun ./train k 1; echo done", "--step-failures=ignore", "1 k [] []", "its last step"},
		"side steps":                {"srun false; srun ./train k 0; srun false || true", "-N1", "1 k [] []", "its last step"},
		"a server that is killed":   {"srun --overlap sleep 600 & srun --overlap ./train k 0; kill $!; wait", "-N1", "1 k [] []", ""},
		"a server that is left":     {"srun sleep 600 & ./train k 0", "-N1", "1 k [] []", ""},
		"two trainings that differ in a variable": {`set -e; for x in a b; do test -e $x.done && continue
OUT=$x srun bash -c 'if [ $OUT = a ]; then ./train a 0; else ./train b 1; fi'; touch $x.done; done`, "-N1",
			"1 a [] []; 1 b [] []; 2 b [] [b/step-1]", ""},
		"two trainings": {`set -e; srun ./train pre 1 "$@"; srun ./train sft 2 "$@"`, "--resume-args=--resume {path}",
			"1 pre [] []; 2 pre [pre/step-1] [pre/step-1]; 2 sft [] []; " +
				"3 pre [pre/step-2] [pre/step-2]; 3 sft [sft/step-2] [sft/step-2]", ""},
	} {
		t.Run(name, func(t *testing.T) {
			j := submitScript(t, c, test.script, test.option)
			j.expectRecord(test.record)
			j.awaitShown("show job", test.warning)
		})
	}
	t.Run("a program that starts over", func(t *testing.T) {
		j := submitScript(t, c, `srun echo "step: 1  loss: 2.5"; test $MUSTER_ATTEMPT = 2 && exit
echo weights > save; muster checkpoint commit save --step 40; exit 1`)
		j.awaitShown("show job", "did not resume from step 40")
	})
	t.Run("a deleted checkpoint", func(t *testing.T) {
		j := submitScript(t, c, "./train k 1 || sleep 600")
		j.awaitShown("checkpoint list", "step-1")
		if err := os.Remove(filepath.Join(j.dir, "k/step-1")); err != nil {
			t.Fatal(err)
		}
		if out := j.Run(j.dir, "muster", "restart", j.id, "--from-step=1"); out.Code == 0 || !strings.Contains(out.Stderr, "keeps running") {
			t.Fatalf("the rollback was not refused: %+v", out)
		}
		j.Must(j.dir, "muster", "restart", j.id, "--now")
		j.awaitShown("why", "none is left to resume from")
		j.Must(j.dir, "muster", "release", j.id)
		j.expectRecord("1 k [] []; 3 k [] []")
	})
}
