package configuration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func apply(c *cluster.Cluster, file string, flags ...string) cluster.Outcome {
	return c.RunWith(cluster.Command{Name: "muster", Args: append([]string{"apply", "-f", "-"}, flags...), Dir: c.Dir, Stdin: file})
}

func expect(t *testing.T, got cluster.Outcome, code int, parts ...string) {
	t.Helper()
	for _, part := range append(parts, "") {
		if got.Code != code || !strings.Contains(got.Stdout+got.Stderr, part) {
			t.Fatalf("want exit code %d and %q; got %d:\n%s%s", code, part, got.Code, got.Stdout, got.Stderr)
		}
	}
}

const generous = `
partitions:
  main: {nodes: ALL, default: true}
  side: {nodes: ALL}
licenses: {matlab: 4}
qos: [low]
accounts: [{name: lab}]
`

func TestDryRunNamesAffectedJobsAndNoChangeStopsOne(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	expect(t, apply(c, generous, "--prune"), 0, "Applied")
	const untilReleased = "until [ -e release ]; do sleep 0.2; done"
	for _, options := range []string{
		"-p side -w n1 -t 600 -L matlab:2 -A lab", "-p main -w n2 -t 600 --requeue -A lab", // 1 and 2 run
		"-H -p side -t 5", "-H -L matlab -t 5", "-H -N2 -t 5", "-H -t 600", "-H -p side,main -t 5", "-H -t 5",
	} {
		c.Must(c.Dir, "sbatch", append(strings.Fields(options), "--wrap", untilReleased)...)
	}
	c.WaitState(time.Minute, "1", "RUNNING")
	c.WaitState(time.Minute, "2", "RUNNING")

	for file, parts := range map[string][]string{
		"partitions: {main: {nodes: ALL, default: true}}": {
			"job 3 (pending, cannot start): partition side does not exist", "job 7 (pending, left with fewer", "job 1 (running, outside"},
		"licenses: []": {"job 4 (pending, cannot start): license matlab", "job 1 (running, outside"},
		"partitions: {main: {nodes: n1, default: true}, side: {nodes: ALL}}": {"job 5 (pending, cannot start)", "job 2 (running, outside"},
		"partitions: {main: {nodes: ALL, max_time: 1h}, side: {nodes: ALL}}": {"job 6 (pending, cannot start): the time limit"},
		"partitions: {main: {nodes: ALL}, side: {nodes: ALL}, typo: {nodes: ALL.}}": {
			"stdin:1: partition typo has no nodes", "No job is affected"},
		"settings: {preempt_mode: requeue}\npartitions: {main: {nodes: ALL}, side: {nodes: ALL}, top: {nodes: n2, priority_tier: 5}}": {
			"job 2 (running, MAY BE PREEMPTED): can be requeued for jobs of partition top"},
		"settings: {enforce_accounts: true}": {"jobs 1-2 (running, outside", "is not in account lab"},
	} {
		expect(t, apply(c, file, "--dry-run", "--prune"), 5, parts...)
	}
	expect(t, apply(c, "accounts: []", "--dry-run", "--prune"), 1, "stdin:1: account lab has 2 jobs")
	expect(t, apply(c, generous, "--dry-run", "--prune"), 0, "No changes")

	expect(t, apply(c, `
partitions: {main: {nodes: n1, default: true, max_time: 1s}}
licenses: []
settings: {enforce_accounts: true, preempt_mode: cancel}
qos: []
accounts: [{name: lab, limits: {jobs: 0, cpus: 0, cpu_minutes: 0, job_time: 1s}}]
`, "--prune"), 0, "Applied")
	c.Must(c.Dir, "scontrol", "release", "3")
	c.Eventually(time.Minute, "the scheduler has passed over job 3", func() bool {
		return strings.Contains(c.Must(c.Dir, "squeue", "-h", "-j", "3", "-o", "%r"), "BadConstraints")
	})
	if err := os.WriteFile(filepath.Join(c.Dir, "release"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"1", "2"} {
		c.WaitState(time.Minute, id, "COMPLETED")
		expect(t, c.Run(c.Dir, "scontrol", "show", "job", id), 0, "Restarts=0")
	}
}

func TestJobWaitsForARemovedLicenseAndStartsWhenItIsBack(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	expect(t, apply(c, "licenses: {matlab: 1}"), 0)
	c.Must(c.Dir, "sbatch", "-H", "-L", "matlab", "--wrap", "true")
	expect(t, apply(c, "licenses: []", "--prune"), 0)
	c.Must(c.Dir, "scontrol", "release", "1")
	c.Eventually(time.Minute, "job 1 waits for the license", func() bool {
		return strings.Contains(c.Must(c.Dir, "squeue", "-h", "-o", "%r"), "Licenses")
	})
	expect(t, apply(c, "licenses: {matlab: 1}"), 0)
	c.WaitState(time.Minute, "1", "COMPLETED")
}

func TestConcurrentEditsAreAllKeptOrRefused(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	const editors = 6
	atOnce := func(name string, args func(i int) string) {
		outcomes := make([]cluster.Outcome, editors)
		var all sync.WaitGroup
		for i := range editors {
			all.Go(func() { outcomes[i] = c.Run(c.Dir, name, strings.Fields(args(i))...) })
		}
		all.Wait()
		for _, outcome := range outcomes {
			expect(t, outcome, 0)
		}
	}
	atOnce("sacctmgr", func(i int) string { return fmt.Sprintf("-i add user u%d account=root", i) })
	expect(t, apply(c, "partitions: {p0: &p {nodes: ALL}, p1: *p, p2: *p, p3: *p, p4: *p, p5: *p}"), 0)
	yaml := c.Must(c.Dir, "muster", "cluster", "export")
	json := c.Script("printed.json", c.Must(c.Dir, "muster", "cluster", "configuration"))
	atOnce("scontrol", func(i int) string { return fmt.Sprintf("update PartitionName=p%d MaxTime=%d", i, i+1) })

	expect(t, apply(c, yaml), 1, "is stale", "changed partition p3")
	expect(t, c.Run(c.Dir, "muster", "cluster", "configure", json), 1, "is stale", "changed partition p3")
	for i := range editors {
		expect(t, c.Run(c.Dir, "muster", "cluster", "export"), 0, fmt.Sprintf("user: u%d", i), fmt.Sprintf("max_time: %dm", i+1))
	}

	c.Must(c.Dir, "sbatch", "-H", "-p", "p0", "--wrap", "true")
	unversioned := c.Script("old.json", `{"cluster_name": "dev", "partitions": [{"name": "main", "nodes": " ALL "}]}`)
	expect(t, c.Run(c.Dir, "muster", "cluster", "configure", unversioned), 0, "job 1 (pending, cannot start): partition p0 does not exist")
	expect(t, apply(c, yaml, "--force"), 0, "+ partition p0")
}
