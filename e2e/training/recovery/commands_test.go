package recovery

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// TestAJobTellsOfItselfAndItsUserIsToldWhy runs a job whose checkpoints have a layout of its own: it says itself when one is complete and how far it
// is, and fails once. Its user asks what happened, and looks after the checkpoints.
func TestAJobTellsOfItselfAndItsUserIsToldWhy(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	script := c.Script("model", `#!/bin/sh
echo "arguments: $*"
[ $MUSTER_ATTEMPT = 1 ] || exec sleep 600
for step in 10 20; do
	mkdir -p saved/$step && echo $step > saved/$step/weights
	muster checkpoint commit saved/$step --step $step || exit 9
done
mkdir -p saved/30
muster checkpoint commit saved/30 --step 30 && exit 9 # nothing is in it
muster heartbeat --step 25 || exit 9
muster notice; [ $? = 4 ] || exit 9
srun sh -c 'echo loss is nan >&2; exit 3'
`)
	id := c.Must(c.Dir, "sbatch", "--parsable", "--on-failure=user-code:requeue:1", "--resume-args=--from {path}", "-o", "model.out", script, "--lr", "1")
	ten, twenty := filepath.Join(c.Dir, "saved/10"), filepath.Join(c.Dir, "saved/20")
	output := func() string {
		text, err := os.ReadFile(filepath.Join(c.Dir, "model.out"))
		if err != nil {
			return err.Error()
		}
		return string(text)
	}
	c.Eventually(cluster.Slack(30*time.Second), "the second attempt has the checkpoint among its arguments", func() bool {
		return strings.Contains(output(), "arguments: --lr 1 --from "+twenty+"\n")
	})

	var page struct {
		Failures []struct {
			Class, Action, Next string
			LostSteps           int
			FirstTask           struct {
				Step, Node, LastLines string
				Code                  int
			}
		}
	}
	if err := json.Unmarshal([]byte(c.Must(c.Dir, "muster", "postmortem", id, "--json")), &page); err != nil || len(page.Failures) != 1 {
		t.Fatalf("%v: %+v", err, page)
	}
	f := page.Failures[0]
	if f.Class != "user-code" || f.Action != "requeue" || f.LostSteps != 5 || !strings.Contains(f.Next, "from step 20 ("+twenty+")") ||
		f.FirstTask.Step != id+".0" || f.FirstTask.Node != "n1" || f.FirstTask.Code != 3 || !strings.Contains(f.FirstTask.LastLines, "loss is nan") {
		t.Errorf("the failure is told as %+v", f)
	}
	if told := c.Must(c.Dir, "muster", "goodput", id); !strings.Contains(told, "Restarts                 1") {
		t.Errorf("goodput:\n%s", told)
	}

	muster := func(code int, want string, args ...string) {
		t.Helper()
		out := c.Run(c.Dir, "muster", append([]string{"checkpoint"}, args...)...)
		if out.Code != code || !strings.Contains(out.Stdout+out.Stderr, want) {
			t.Errorf("muster checkpoint %s: exit %d, expected %d and %q\n%s%s", strings.Join(args, " "), out.Code, code, want, out.Stdout, out.Stderr)
		}
	}
	muster(0, "complete, resume", "list", id)
	muster(0, "Intact: "+twenty, "verify", id)
	muster(0, "Intact: "+ten, "verify", id, "10")
	muster(0, "Pinned step 10", "pin", id, "10")
	muster(0, "Nothing to remove", "prune", id, "--keep", "1")
	muster(1, "pinned", "prune", id, "10")
	muster(0, "Unpinned step 10", "unpin", id, ten)
	muster(0, "Would remove step 10", "prune", id, "--keep", "1", "--dry-run")
	muster(0, "Removed step 10", "prune", id, "--keep", "1")
	if _, err := os.Stat(ten); !os.IsNotExist(err) {
		t.Errorf("%s is still there: %v", ten, err)
	}
	muster(1, "newest complete checkpoint", "prune", id, "20")
	if _, err := os.Stat(filepath.Join(twenty, "weights")); err != nil {
		t.Errorf("what the job needs was removed: %v", err)
	}
	if err := os.Truncate(filepath.Join(twenty, "weights"), 0); err != nil {
		t.Fatal(err)
	}
	muster(1, "Torn:   "+twenty, "verify", id)
}

// TestADeclaredDirectoryIsNotTakenForACheckpoint: its name looks like one of step 1 or higher, and what is in it like the parts of one.
func TestADeclaredDirectoryIsNotTakenForACheckpoint(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	script := c.Script("model", `#!/bin/sh
echo "arguments: $*"
[ $MUSTER_ATTEMPT = 1 ] || exec sleep 600
dir=ckpt-$SLURM_JOB_ID
mkdir $dir
muster checkpoint commit $dir --step 3 && exit 9
for name in model step-600; do
	printf '\002\000\000\000\000\000\000\000{}' > $dir/$name.safetensors
done
muster checkpoint commit $dir --step 3 && exit 9
exit 3
`)
	id := c.Must(c.Dir, "sbatch", "--parsable", "--on-failure=user-code:requeue:1", "--checkpoint-dir=ckpt-%j", "--resume-args=--from {path}", "-o", "model.out", script)
	dir := filepath.Join(c.Dir, "ckpt-"+id)
	saved := filepath.Join(dir, "step-600.safetensors")
	c.Eventually(cluster.Slack(30*time.Second), "the second attempt begins from what is in the directory", func() bool {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "model.out"))
		return strings.Contains(string(text), "arguments: --from "+saved+"\n")
	})
	if out := c.Run(c.Dir, "muster", "checkpoint", "prune", id, dir); out.Code == 0 {
		t.Errorf("prune %s: %s%s", dir, out.Stdout, out.Stderr)
	}
	if _, err := os.Stat(saved); err != nil {
		t.Error(err)
	}
}
