package launch

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestMusterSubmitAndRunHonourTheOptionsOfSbatch(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "config.json")
	text := `{"cluster_name": "dev", "partitions": [{"name": "main", "nodes": "ALL", "is_default": true}],
		"settings": {"licenses": [{"name": "matlab", "count": 2}]}}`
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c := cluster.Up(t, "--controllers", "1", "--nodes", "4", "--topology", "2x2", "--config", config)
	submit := func(args ...string) string {
		return c.Must(c.Dir, "muster", append([]string{"submit", "--parsable"}, args...)...)
	}
	awaitReason := func(id, reason string) {
		c.Eventually(cluster.Slack(30*time.Second), "job "+id+" waits for "+reason, func() bool {
			return c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", "%r") == reason
		})
	}

	array := c.Run(c.Dir, "muster", "submit", "--array=1-3%2", "--wait", "-o", "element%a", "--wrap", "echo ran; exit $SLURM_ARRAY_TASK_ID")
	if array.Code != 3 || awaitLine(c, "element1") != "ran" {
		t.Errorf("--array --wait must exit with the highest code of the elements: %+v", array)
	}

	first := submit("--hold", "--wrap", "true")
	second := submit("--dependency=afterok:"+first, "--export=NONE,GREETING=hello", "-o", "second", "--wrap", "echo $GREETING $SLURM_JOB_DEPENDENCY")
	awaitReason(second, "Dependency")
	c.Must(c.Dir, "muster", "release", first)
	if got := awaitLine(c, "second"); got != "hello afterok:"+first {
		t.Errorf("--dependency --export: %q", got)
	}

	holder := submit("--licenses=matlab:2", "--wrap", "exec sleep 300")
	c.WaitState(cluster.Slack(30*time.Second), holder, "RUNNING")
	waiter := submit("-L", "matlab", "--wrap", "true")
	awaitReason(waiter, "Licenses")
	c.Must(c.Dir, "muster", "cancel", holder)
	c.WaitState(cluster.Slack(30*time.Second), waiter, "COMPLETED")

	nodesOf := func(options ...string) string {
		args := append(append([]string{"run"}, options...), "sh", "-c", `[ $SLURM_PROCID != 0 ] || echo "$SLURM_JOB_NODELIST"`)
		return c.Must(c.Dir, "muster", args...)
	}
	for options, want := range map[string]string{
		"-N2 --segment=2 --exclude=n1":  "n[3-4]",
		"-N2 --contiguous --exclude=n2": "n[3-4]",
		"-N2 --constraint=b2":           "n[3-4]",
	} {
		if got := nodesOf(strings.Fields(options)...); got != want {
			t.Errorf("%s runs on %s, want %s", options, got, want)
		}
	}
	if got := c.Must(c.Dir, "muster", "run", "--gpus=h100:2", "printenv", "SLURM_GPUS_ON_NODE"); got != "2" {
		t.Errorf("--gpus=h100:2 gives %s GPUs", got)
	}
	if got := c.Must(c.Dir, "muster", "submit", "--test-only", "-w", "n2", "--wrap", "true"); !strings.Contains(got, " on n2 ") {
		t.Errorf("--test-only: %s", got)
	}
	for _, options := range []string{"--gpus=a100:2", "--constraint=absent", "--time=60 --deadline=+10m", "--test-only -N5"} {
		args := append(append([]string{"submit"}, strings.Fields(options)...), "--wrap", "true")
		if out := c.Run(c.Dir, "muster", args...); out.Code != 1 {
			t.Errorf("%s must be refused by the cluster: %+v", options, out)
		}
	}

	user := c.Must(c.Dir, "squeue", "-h", "-t", "all", "-j", first, "-o", "%u")
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=course", "StartTime=now", "Duration=60", "Nodes=n4", "Users="+user, "Flags=IGNORE_JOBS")
	if got := nodesOf("--reservation=course", "--time=5"); got != "n4" {
		t.Errorf("--reservation runs on %s, want n4", got)
	}
}
