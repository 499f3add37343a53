package users

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// applySettings changes some settings with a cluster file.
func applySettings(t *testing.T, c *cluster.Cluster, settings string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "cluster.yaml")
	if err := os.WriteFile(file, []byte("settings: {"+settings+"}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	c.Must(c.Dir, "muster", "apply", "-f", file)
}

func TestUsersShareACluster(t *testing.T) {
	owner, stranger := newPerson(t), newPerson(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	if err := os.Chmod(c.Dir, 0o711); err != nil {
		t.Fatal(err)
	}
	owner.env, stranger.env = c.Env, c.Env
	for _, test := range []struct {
		name string
		run  func(t *testing.T, c *cluster.Cluster, owner, stranger *person)
	}{
		{"jobs are private", testPrivateJobs}, {"limits hold", testUserLimits}, {"changes are audited", testAudit},
	} {
		t.Run(test.name, func(t *testing.T) {
			owner.t, stranger.t = t, t
			test.run(t, c.For(t), owner, stranger)
		})
	}
	owner.t, stranger.t = t, t
}

func testPrivateJobs(t *testing.T, c *cluster.Cluster, owner, stranger *person) {
	applySettings(t, c, "private_jobs: true, archive_after_s: 1")
	job := owner.must(`sbatch --parsable --exclusive -J topsecret -o out --wrap 'echo topsecret; until [ -e stop ]; do sleep 0.1; done'`)
	c.WaitState(60*time.Second, job, "RUNNING")
	checkHidden := func() {
		t.Helper()
		for _, command := range []string{
			"squeue -t all", "sacct -a", "sacct -j JOB", "scontrol show job JOB", "scontrol show step JOB", "scancel JOB", "scontrol requeue JOB",
			"sstat -j JOB", "muster show JOB", "muster logs JOB", "muster why JOB", "muster output get JOB", "muster goodput JOB",
			"muster --json usage",
		} {
			hidden, _ := stranger.sh(strings.ReplaceAll(command, "JOB", job))
			if strings.Contains(hidden, "topsecret") || strings.Contains(hidden, owner.name) || strings.Contains(hidden, "COMPLETED") {
				t.Errorf("%s shows %q", command, hidden)
			}
		}
		stranger.refused("sbatch -d afterok:"+job+" --wrap true", "")
	}
	checkHidden()
	if state := stranger.must("sinfo -h -o %T"); state != "allocated" {
		t.Errorf("sinfo shows the node as %q", state)
	}
	if nodes := stranger.must("muster nodes"); !strings.Contains(nodes, "private") {
		t.Errorf("muster nodes shows %q", nodes)
	}
	const caveat = "counts only those that you may see"
	if plan := stranger.must("muster plan drain n1"); !strings.Contains(plan, caveat) {
		t.Errorf("a stranger's plan shows %q", plan)
	}
	if plan := c.Run(c.Dir, "muster", "plan", "drain", "n1"); strings.Contains(plan.Stderr, caveat) || !strings.Contains(plan.Stdout, "1 running job") {
		t.Errorf("an operator's plan shows %+v", plan)
	}

	owner.must("touch stop")
	c.Eventually(60*time.Second, "the job is archived", func() bool {
		return !strings.Contains(c.Must(c.Dir, "muster", "cluster"), "COMPLETED") && c.Must(c.Dir, "squeue", "-h") == ""
	})
	checkHidden()
	if shown := owner.must("sacct -X -n -P -o jobname,state -j " + job); shown != "topsecret|COMPLETED" {
		t.Errorf("the owner sees %q", shown)
	}
}

func testUserLimits(t *testing.T, c *cluster.Cluster, owner, stranger *person) {
	if status := c.Must(c.Dir, "muster", "cluster"); !strings.Contains(status, "500000 active jobs, 1024 MiB stored, 10000 calls per second") {
		t.Errorf("a new cluster lacks the default limits:\n%s", status)
	}
	applySettings(t, c, "user_max_active_jobs: 1, user_max_stored_mb: 1")
	array := owner.must("sbatch --parsable -H --array 0-999999 --wrap true")
	owner.refused("sbatch -H --wrap true", "user_max_active_jobs")
	stranger.refused(`(echo '#!/bin/sh'; yes '# filler' | head -c 2000000) >big && sbatch -H big`, "user_max_stored_mb")
	stranger.must("scancel $(sbatch --parsable -H --wrap true)")

	applySettings(t, c, "user_max_active_jobs: 0, user_calls_per_s: 1")
	owner.refused("while MUSTER_TIMEOUT=100ms squeue -h >/dev/null; do :; done; exit 1", "user_calls_per_s")
	if listed := owner.must("squeue -h -o %F"); listed != array {
		t.Errorf("a throttled squeue shows %q", listed)
	}
	applySettings(t, c, "user_calls_per_s: 0")
	owner.must("scancel " + array + " $(sbatch --parsable -H --wrap true)")
}

func testAudit(t *testing.T, c *cluster.Cluster, owner, stranger *person) {
	job := owner.must("sbatch --parsable -H --wrap true")
	owner.must("scancel " + job)
	stranger.refused("muster audit", "only an operator")
	log, err := os.ReadFile(c.Process("c1").Log)
	want := fmt.Sprintf(`caller="user %s (uid %d)"`, stranger.name, stranger.uid)
	if err != nil || !strings.Contains(string(log), want) || !strings.Contains(string(log), "ListAuditRecords reason=NOT_ALLOWED") {
		t.Errorf("the controller's log lacks the denied call (%v)", err)
	}

	// Records are archived with the jobs, so those of the other tests are in the history store by the end.
	c.Eventually(60*time.Second, "the job is archived", func() bool { return !strings.Contains(c.Must(c.Dir, "muster", "cluster"), "CANCELLED") })
	cancelled := c.Must(c.Dir, "muster", "audit", "--subject", "job/"+job, "--user", owner.name)
	if strings.Count(cancelled, "cancel_jobs") != 1 {
		t.Errorf("the cancellation is shown as\n%s", cancelled)
	}
	if configured := c.Must(c.Dir, "muster", "audit", "--subject", "setting/private_jobs"); !strings.Contains(configured, "private_jobs=true") {
		t.Errorf("the change of the setting is shown as\n%s", configured)
	}
}
