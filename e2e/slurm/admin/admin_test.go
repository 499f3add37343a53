package admin

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/requestid"
)

const patience = 30 * time.Second

func TestAdministration(t *testing.T) {
	c := cluster.Up(t, "--controllers", "3", "--nodes", "2")
	for _, test := range []struct {
		name string
		run  func(*testing.T, *cluster.Cluster)
	}{
		{"AJobRunsWithItsEditedFiles", aJobRunsWithItsEditedFiles},
		{"AStepEndsAtItsNewLimit", aStepEndsAtItsNewLimit},
		{"AComponentIsChangedAndReleased", aComponentIsChangedAndReleased},
		{"ListingsHaveMeasuredFigures", listingsHaveMeasuredFigures},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c.For(t)) })
	}
}

// run runs a command line whose words have no blanks.
func run(c *cluster.Cluster, line string) string {
	words := strings.Fields(line)
	return strings.TrimSpace(c.Must(c.Dir, words[0], words[1:]...))
}

// await waits until the output of a command line matches a pattern.
func await(c *cluster.Cluster, line, pattern string) {
	matches := regexp.MustCompile(pattern).MatchString
	c.Eventually(patience, line+" prints "+pattern, func() bool { return matches(run(c, line)) })
}

func aJobRunsWithItsEditedFiles(t *testing.T, c *cluster.Cluster) {
	dir := filepath.Join(c.Dir, "moved")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	input := c.Script("input", "fed\n")
	id := run(c, "sbatch --parsable --hold "+c.Script("edited.sh", "#!/bin/sh\ncat\necho $SLURM_CPUS_ON_NODE\nbasename $(pwd -P) >&2\n"))
	run(c, "scontrol update JobId="+id+" WorkDir=moved StdOut=out-%j StdErr=err NumCPUs=2 Requeue=0 AdminComment=seen StdIn="+input)
	await(c, "scontrol show job "+id, `(?s)Requeue=0.*AdminComment=seen`)
	run(c, "scontrol release "+id)
	c.WaitState(patience, id, "COMPLETED")
	for name, want := range map[string]string{"out-" + id: "fed\n2\n", "err": "moved\n"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
			t.Errorf("%s has %q, not %q (%v)", name, got, want, err)
		}
	}
}

func aStepEndsAtItsNewLimit(t *testing.T, c *cluster.Cluster) {
	id := run(c, "sbatch --parsable -N2 "+c.Script("step.sh", "#!/bin/sh\nsrun --time=60 sleep 3000\nexit 0\n"))
	c.WaitState(patience, id, "RUNNING")
	await(c, "squeue --steps --json -j "+id, `"id": "`+id+`\.0"`)
	// scontrol counts in minutes, so the limit of one second comes through the API.
	run(c, "scontrol update StepId="+id+".0 TimeLimit=-10")
	await(c, "scontrol show step "+id+".0", "TimeLimit=00:50:00")
	limitSteps(t, c, id, 1)
	c.WaitState(patience, id, "COMPLETED")
}

func limitSteps(t *testing.T, c *cluster.Cluster, job string, seconds uint32) {
	id, err := strconv.ParseUint(job, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := c.Client().Jobs().UpdateJob(t.Context(), &apiv1.UpdateJobRequest{
		RequestId: requestid.New(), JobIds: []uint32{uint32(id)},
		Change: &apiv1.UpdateJobRequest_StepTimeLimit{StepTimeLimit: &apiv1.StepTimeLimit{TimeLimitS: seconds}},
	})
	if err != nil || len(answer.Refusals) > 0 {
		t.Fatalf("%v, %v", answer, err)
	}
}

func aComponentIsChangedAndReleased(t *testing.T, c *cluster.Cluster) {
	id := run(c, "sbatch --parsable --hold "+c.Script("het.sh", "#!/bin/sh\n#SBATCH -n1\n#SBATCH hetjob\n#SBATCH -n1\ntrue\n"))
	commands := "update JobId=" + id + "+1 NumTasks=2\nrelease " + id + "+0\n"
	if got := c.RunWith(cluster.Command{Name: "scontrol", Dir: c.Dir, Stdin: commands}); got.Code != 0 {
		t.Fatalf("%+v", got)
	}
	c.WaitState(patience, id, "COMPLETED")
	await(c, "sacct -XnP -o alloccpus -j "+id, `^1\n2$`)
}

func listingsHaveMeasuredFigures(_ *testing.T, c *cluster.Cluster) {
	run(c, "srun true")
	run(c, "scontrol update NodeName=n2 Comment=rack7")
	await(c, "sinfo -hN -O NodeList,CPUsLoad,FreeMem,Comment", `^n1 +\d+\.\d\d +[1-9]\d* +\(null\) *\nn2 +\d+\.\d\d +[1-9]\d* +rack7$`)
	await(c, "scontrol show config", `(?s)SlurmUser += \S+\(\d+\).*SlurmdUser += \S+\(\d+\)`)
	await(c, "sdiag", `(?s)Max cycle: +[1-9].*REQUEST_UPDATE_NODE +\( 3002\) count:1 .*by user\n\t\S+ *\( *\d+\) count:[1-9]`)
}
