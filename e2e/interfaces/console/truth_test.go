//go:build integration

package console

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// What a page says is true. Each part makes a page state a figure or an effect, and compares that with the commands or with what happens.
func TestWhatAPageSaysIsTrue(t *testing.T) {
	c := startCluster(t, "--controllers", "1", "--nodes", "4", "--kill-grace", "2s")
	b := openBrowser(t)
	b.logIn(loginLink(c))
	for _, part := range []struct {
		name  string
		check func(*testing.T, *cluster.Cluster, *browser)
	}{
		{"reserved nodes", checkReservedNodes}, {"second drain", checkSecondDrain}, {"rollback", checkRollback},
		{"suspended job", checkSuspendedJob}, {"names of jobs", checkNamesOfJobs}, {"filters", checkFilters},
		{"losses", checkLosses}, {"jobs that need a person", checkNeedyJobs}, {"lost node", checkLostNode},
	} {
		t.Run(part.name, func(t *testing.T) {
			b.t = t
			part.check(t, c.For(t), b)
		})
		b.t = t
	}
}

// submit returns the id of a job, which is cancelled at the end of the test.
func submit(t *testing.T, c *cluster.Cluster, args ...string) string {
	job := c.Must(c.Dir, "sbatch", append([]string{"--parsable"}, args...)...)
	t.Cleanup(func() { c.Run(c.Dir, "scancel", job) })
	return job
}

func requireText(t *testing.T, what, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("%s lacks %q:\n%s", what, want, text)
	}
}

// choose picks a value of a list as a person does.
func (b *browser) choose(field, value string) {
	b.t.Helper()
	b.actOn(`select[name="`+field+`"]`, `e.value = `+strconv.Quote(value)+`; e.dispatchEvent(new Event("change", {bubbles: true}))`)
}

func checkReservedNodes(t *testing.T, c *cluster.Cluster, b *browser) {
	for name, option := range map[string]string{"n3": "Flags=MAINT", "n4": "Comment=none"} {
		c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=on-"+name, "StartTime=now", "Duration=60", "Users=root", "Nodes="+name, option)
		defer c.Must(c.Dir, "scontrol", "delete", "ReservationName=on-"+name)
	}
	b.open("/nodes")
	b.waitText("#node-row-n3", "Maintenance")
	b.waitText("#node-row-n4", "Reserved")
	requireText(t, "sinfo", c.Must(c.Dir, "sinfo", "-h", "-N", "-n", "n[3-4]", "-o", "%T"), "maint\nreserved")
	b.open("/nodes/n4")
	b.waitText(".heading", "Reserved")
	b.open("/")
	b.waitFor(`/GPUs idle\s+16\s+16 more reserved/.test(` + visibleText(".tile") + `)`)
}

func checkSecondDrain(t *testing.T, c *cluster.Cluster, b *browser) {
	job := submit(t, c, "--nodelist=n2", "--no-requeue", "--wrap", "until [ -e may-finish ]; do sleep 0.2; done")
	c.WaitState(patience, job, "RUNNING")
	c.Must(c.Dir, "muster", "nodes", "drain", "n2", "--reason", "soon", "--within", "10m")
	defer c.Must(c.Dir, "muster", "nodes", "resume", "n2")
	requireText(t, "muster nodes show", c.Must(c.Dir, "muster", "nodes", "show", "n2"), "its jobs are stopped by")
	b.open("/jobs/" + job)
	b.waitText("#banner", "will be stopped")
	b.open("/nodes/n2")
	b.waitText("#node-deadline", "Its jobs are stopped by")
	b.click(`a[href^="/drain"]`)
	b.waitText("#drain-cost", "Your choice replaces that deadline")
	b.waitText("#drain-cost", "a job has no time limit")
	b.fill(`input[name="reason"]`, "later")
	b.click("#confirm")
	b.waitText("main", "The earlier deadline of n2 is lifted")

	for command, text := range map[string]string{"node": "n2", "job": job} {
		if shown := c.Must(c.Dir, "muster", "show", command, text); strings.Contains(shown, "stopped") {
			t.Errorf("after a drain that lets the job finish:\n%s", shown)
		}
	}
	c.Script("may-finish", "")
	c.WaitState(patience, job, "COMPLETED")
}

// savingTraining saves every 10 steps, and stands still at step 85. Its second attempt saves step 45 after its last sound loss.
const savingTraining = `#!/bin/bash
#SBATCH --auto-resume --checkpoint-dir=saves --output=train-%j.out
[ "$MUSTER_ATTEMPT" = 1 ] && for step in $(seq 85); do
	sleep 0.1
	[ $((step % 10)) = 0 ] || continue
	mkdir -p saves/$step && echo $step > saves/$step/state
	muster checkpoint commit --step $step saves/$step
done
if [ "$MUSTER_ATTEMPT" = 2 ]; then
	for step in $(seq 21 25); do echo "step: $step  loss: 2.5"; sleep 0.5; done
	mkdir saves/45 && echo 45 > saves/45/state
	muster checkpoint commit --step 45 saves/45
	for step in $(seq 46 60); do echo "step: $step  loss: nan"; sleep 0.5; done
fi
sleep 3600
`

func checkRollback(t *testing.T, c *cluster.Cluster, b *browser) {
	job := submit(t, c, c.Script("train.sh", savingTraining))
	b.open("/jobs/" + job)
	b.waitText(".tiles", "at step 80")
	b.waitText("#details", "train-"+job+".out")
	requireText(t, "muster show job", c.Must(c.Dir, "muster", "show", "job", job), "train-"+job+".out")

	opened := time.Now()
	b.click("#restart")
	b.waitText(".confirmation .notice", "The last checkpoint is of step 80")
	b.choose("from_step", "20")
	b.waitText(".confirmation .notice", "goes on from step 20")
	b.waitNoText(".confirmation .notice", "step 80")
	stated := findDuration(t, b.text(".confirmation .notice"), `: (.*) of work is lost`)
	b.screenshot("job-rollback")
	b.click("#confirm")
	b.waitText("#attempt-2", "step 20")
	recorded := findDuration(t, b.text("#attempt-1 td:nth-last-child(2)"), `^([\dms ]+)`)
	if recorded < stated || recorded > stated+time.Since(opened)+time.Second {
		t.Errorf("the form has stated a loss of %v, and the attempt has recorded %v", stated, recorded)
	}

	b.waitText("#attempt-3", "step 20")
	b.click("#restart")
	b.choose("from_step", "45")
	b.waitText(".confirmation .notice", "may be a bad choice: Muster has skipped it")
	b.choose("from_step", "60")
	b.waitText(".confirmation .notice", "may be a bad choice: an earlier rollback has abandoned it")
	for _, list := range []string{b.text(`select[name="from_step"]`), c.Must(c.Dir, "muster", "checkpoint", "list", job)} {
		for step, mark := range map[string]string{"20": "", "30": "abandoned", "45": "skipped", "80": "abandoned"} {
			line := regexp.MustCompile(`(?m)^(step| *) ?` + step + `\b.*`).FindString(list)
			if line == "" || regexp.MustCompile(`abandoned|skipped`).FindString(line) != mark {
				t.Errorf("step %s has the wrong marks in:\n%s", step, list)
			}
		}
	}
}

// findDuration reads the duration in a pattern's group.
func findDuration(t *testing.T, text, pattern string) time.Duration {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("%q does not match %s", text, pattern)
	}
	duration, err := time.ParseDuration(strings.ReplaceAll(match[1], " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return duration
}

// replayedTraining prints its arguments as losses, all within the minute of one sample.
const replayedTraining = `#!/bin/bash
#SBATCH --auto-resume --mem=10M
for loss; do
	echo "step: $((++step))  loss: $loss"
	sleep 0.5
done
`

func checkLosses(t *testing.T, c *cluster.Cluster, b *browser) {
	script := c.Script("losses.sh", replayedTraining)
	spiking := submit(t, c, script, "10.2", "10.1", "10", "5", "2.5", "9.0", "2.4")
	flat := submit(t, c, script, "2.0", "2.0", "2.0", "2.0", "2.0", "2.001", "2.0")
	small := submit(t, c, script, "2e-7", "2e-7", "2e-7", "2e-7")
	for _, job := range []string{spiking, flat, small} {
		c.WaitState(patience, job, "COMPLETED")
	}
	b.open("/jobs/" + spiking)
	b.waitText("#progress", "The largest rise of the loss was to 9, at step 6")
	b.open("/jobs/" + flat)
	b.waitText("#progress", "Loss")
	b.waitNoText("#progress", "rise")
	b.open("/jobs/" + small)
	b.waitText("#progress", "2e-07")
	requireText(t, "muster show job", c.Must(c.Dir, "muster", "show", "job", small), "loss 2e-07")
}

func checkSuspendedJob(t *testing.T, c *cluster.Cluster, b *browser) {
	job := submit(t, c, "--wrap", "srun sleep 3600")
	accountStep := func(field string) string {
		return strings.TrimSpace(c.Must(c.Dir, "sacct", "-nP", "-j", job+".0", "-o", field))
	}
	c.Eventually(patience, "the step runs", func() bool { return !slices.Contains([]string{"", "Unknown", "None"}, accountStep("Start")) })
	c.Must(c.Dir, "scontrol", "suspend", job)
	suspended := regexp.MustCompile(`Suspended:? +0:(0[3-9]|[1-5])`)
	c.Eventually(patience, "the job has stood for 3 s", func() bool { return suspended.MatchString(c.Must(c.Dir, "muster", "show", "job", job)) })
	b.open("/jobs")
	b.waitText("#job-"+job, "Suspended")
	listed := findDuration(t, b.text("#job-"+job+" td:last-child"), `(.+)`)
	queued := findDuration(t, strings.Replace(c.Must(c.Dir, "squeue", "-h", "-j", job, "-o", "%M"), ":", "m", 1)+"s", `(.+)`)
	if (listed - queued).Abs() > time.Second {
		t.Errorf("the list says %v, and squeue %v", listed, queued)
	}
	b.open("/jobs/" + job)
	if ran := findDuration(t, b.text("#steps td:nth-child(6)"), `(.+)`); (ran - queued).Abs() > time.Second {
		t.Errorf("the script has run for %v, and squeue says %v", ran, queued)
	}
	accounted := findDuration(t, accountStep("ElapsedRaw")+"s", `(.+)`)
	if ran := findDuration(t, b.text("#steps tr:last-child td:nth-child(6)"), `(.+)`); ran != accounted || ran > queued {
		t.Errorf("the step has run for %v; sacct says %v, and its job has run for %v", ran, accounted, queued)
	}
}

func checkNamesOfJobs(t *testing.T, c *cluster.Cluster, b *browser) {
	array := submit(t, c, "--array=0-2", "--nodelist=n1", "--mem=10M", "--wrap", "sleep 3600")
	b.open("/nodes/n1")
	for _, index := range []string{"_0", "_1", "_2"} {
		b.waitText("#node-jobs", "job "+array+index)
		requireText(t, "muster nodes show", c.Must(c.Dir, "muster", "nodes", "show", "n1"), array+index)
	}
	b.open("/jobs?array=" + array + "_0")
	b.waitColumn(".job-id", array+"_0", array+"_1", array+"_2")

	mixed := submit(t, c, c.Script("mixed.sh", "#!/bin/sh\n#SBATCH -N1\n#SBATCH hetjob\n#SBATCH -N1\ntrue\n"))
	b.fill("#jump", mixed+"+1\r")
	b.waitText("h1", "Job "+mixed)
}

func checkFilters(t *testing.T, c *cluster.Cluster, b *browser) {
	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "science")
	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "vision", "parent=science")
	job := submit(t, c, "--account=vision", "--gpus=1", "--wrap", "sleep 3600")
	c.WaitState(patience, job, "RUNNING")
	today := evaluate[string](b, `new Date().toLocaleDateString("sv")`)
	for _, filter := range []string{"since=yesterday", "since=1w", "since=" + today + "&until=" + today, "account=science"} {
		b.open("/jobs?" + filter)
		b.waitText("#job-"+job, "vision")
	}
	b.open("/jobs?since=lately")
	b.waitText("#error", "Use an age such as")
	b.waitFor(`document.querySelector('input[name="since"]').value === "lately"`)
	c.Must(c.Dir, "scancel", job)
	c.WaitState(patience, job, "CANCELLED")
	b.open("/usage?account=science")
	b.waitText("#accounts", "vision")
}

func checkNeedyJobs(t *testing.T, c *cluster.Cluster, b *browser) {
	submit(t, c, "--hold", "--job-name=sound", "--wrap", "true")
	var names []string
	var held string
	for range 6 {
		held = submit(t, c, "--job-name=needy", "--requeue", "--on-failure=user-code:hold", "--mem=10M", "--wrap", "exit 1")
		names = append(names, "needy")
	}
	b.open("/")
	b.waitText("#attention", "6 jobs in partition main need a person")
	b.click(`#attention a[href^="/jobs?"]`)
	b.waitColumn(".job-name", names...)
	b.open("/jobs/" + held + "/release")
	b.waitText("#hold", "fix the cause")
}

func checkLostNode(t *testing.T, c *cluster.Cluster, b *browser) {
	job := submit(t, c, "--nodelist=n[3-4]", "--no-requeue", "--wrap", "srun sleep 3600")
	b.open("/jobs/" + job)
	b.waitText("#steps", "n[3-4]")
	c.Dev("kill", "n4")
	b.waitFor(`/Completing/.test(` + visibleText("#job-state") + `) || document.querySelector("#banner")`)
	// Nothing is awaited: the banner comes with the state.
	requireText(t, "the banner", b.text("#banner"), "waits for")
	b.waitText("#banner", "muster nodes fenced n4")
}
