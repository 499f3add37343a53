//go:build integration

package scripts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
	"github.com/muster-hpc/muster/e2e/internal/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// patience bounds a run. The longest have a long wait, and restarts with pauses.
var patience = cluster.Slack(3 * time.Minute)

// configuration shortens the pauses between restarts, and the time until a job that keeps failing is held.
const configuration = `
settings:
  hang_still_s: %d
  progress_after_s: 60
  outage_retry_s: 20
`

// site is a cluster on which many scripts run side by side.
type site struct {
	*cluster.Cluster
	api *client.Client
}

func startSite(t *testing.T) site {
	// Small nodes spread the jobs over the agents. No node dies here, and a long lease keeps a busy machine from
	// suggesting otherwise.
	c := cluster.Up(t, "--controllers", "1", "--nodes", "8", "--cpus", "10", "--gpus", "0", "--lease", "50s")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", fmt.Sprintf(configuration, standstillS)))
	programs := t.TempDir()
	if output, err := exec.Command("go", "build", "-o", programs, "./internal/train").CombinedOutput(); err != nil {
		t.Fatalf("cannot build the training program: %v\n%s", err, output)
	}
	for i, variable := range c.Env {
		if strings.HasPrefix(variable, "PATH=") {
			c.Env[i] += ":" + programs
		}
	}
	c.Env = append(c.Env, "GOMAXPROCS=1") // Hundreds of short processes would spend much of their time on idle threads.
	return site{c, c.Client()}
}

// run is one submission of a script, with all the jobs that follow from it.
type run struct {
	site
	t *testing.T
	// name is that of its jobs and of its directory.
	name, dir string
	// kept is the value of --checkpoint-keep on which Muster may act, or 0.
	kept       int
	isRequeued bool
	lastJob    *apiv1.Job
	outcome
}

// submit starts a script with a fault, which may be empty. A policy that is not empty is given as a file.
func (s site) submit(t *testing.T, name string, script *script, fault, policy string, options ...string) *run {
	r := &run{site: site{s.For(t), s.api}, t: t, name: name, dir: filepath.Join(s.Dir, name)}
	fatal.On(t, os.Mkdir(r.dir, 0o755))
	fatal.On(t, os.WriteFile(filepath.Join(r.dir, "policy.yaml"), []byte(policy), 0o644))
	options = append([]string{"--job-name=" + name, "--output=output", "--open-mode=append", "--mem=1G"}, options...)
	if policy != "" {
		options = append(options, "--policy=policy.yaml")
	}
	if slices.Contains(options, "--auto-resume") {
		r.kept = script.kept
	}
	fatal.On(t, os.WriteFile(filepath.Join(r.dir, "job.sh"), []byte(script.text(options)), 0o644))
	submitted := r.RunWith(cluster.Command{Name: "sbatch", Args: []string{"job.sh"}, Dir: r.dir, Env: []string{"FAULT=" + fault}})
	if submitted.Code != 0 {
		t.Fatalf("sbatch %s: %s", strings.Join(options, " "), submitted.Stderr)
	}
	return r
}

// await lets runs come to rest, and reads their outcomes. A run that exhausts the patience counts as stopped.
func await(runs ...*run) {
	deadline := time.Now().Add(patience)
	for i, r := range runs { // Asking for one run at a time spares the controller.
		for r.goesOn() && time.Now().Before(deadline) {
			time.Sleep(time.Second)
			for _, other := range runs[i:] {
				other.requeueIfDue()
			}
		}
		r.finish()
	}
}

func (r *run) listJobs() []*apiv1.Job {
	request := &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Names: []string{r.name}}, Brief: true}
	listed, err := r.api.Jobs().ListJobs(r.t.Context(), request)
	fatal.On(r.t, err)
	return listed.Jobs
}

func (r *run) goesOn() bool {
	var isRunning, isWaiting, isHeld bool
	for _, job := range r.listJobs() {
		if job.Id >= r.lastJob.GetId() {
			r.lastJob = job
		}
		switch status := job.Status; {
		case status.State == apiv1.JobState_JOB_STATE_RUNNING || status.Completing:
			isRunning = true
		case status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY:
			isHeld = true
		case status.State < apiv1.JobState_JOB_STATE_RUNNING:
			isWaiting = true
		}
	}
	return isRunning || isWaiting && !isHeld // A successor waits for ever behind a held job.
}

// requeueIfDue plays the user who requeues a job.
func (r *run) requeueIfDue() {
	record, _ := os.ReadFile(filepath.Join(r.dir, "record")) // It is missing at first.
	if r.isRequeued || !strings.HasSuffix(string(record), " requeue\n") {
		return
	}
	for _, job := range r.listJobs() {
		if job.Status.State == apiv1.JobState_JOB_STATE_RUNNING && !job.Status.Completing {
			r.Must(r.dir, "scontrol", "requeue", fmt.Sprint(job.Id))
			r.isRequeued = true
		}
	}
}

func (r *run) finish() {
	hasCompleted := r.lastJob.GetStatus().GetState() == apiv1.JobState_JOB_STATE_COMPLETED
	r.outcome = readOutcome(os.DirFS(r.dir), hasCompleted, r.kept)
	if !hasCompleted {
		r.Must(r.dir, "scancel", "--name", r.name)
	}
}

// describe has what Muster says, which helps to find the cause of a verdict.
func (r *run) describe() string {
	status := r.lastJob.GetStatus()
	return fmt.Sprintf("%s has the record and the output. The last job was %v: %s\n%s", r.dir, status.GetState(), status.GetSentence(),
		r.Run(r.dir, "muster", "postmortem", fmt.Sprint(r.lastJob.GetId())).Stdout)
}
