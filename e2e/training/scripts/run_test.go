//go:build integration

package scripts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	requeueMode   = "--requeue"
	protectedMode = "--auto-resume"
	observedMode  = "--auto-resume=observe"
)

const neighbourRecord = "neighbour.record"

// submission is one way to run a script.
type submission struct {
	// name is that of its jobs and of its directory.
	name   string
	script *script
	mode   string
	fault  fault
	// wording is that of its script.
	wording wording
	// policy is the text of a policy file, if there is one.
	policy string
}

// run is a submission with all the jobs that follow from it.
type run struct {
	site
	submission
	t           *testing.T
	dir         string
	hasActed    bool
	drainedNode string
	// lastJob is the newest of its jobs, unless that waits behind one that is held.
	lastJob *apiv1.Job
	outcome
}

func (r *run) companyName() string { return r.name + "-company" }

func (r *run) evaluationName() string { return r.name + "-evaluation" }

func (s site) submit(t *testing.T, what submission) *run {
	r := &run{site: site{s.For(t), s.api}, submission: what, t: t, dir: filepath.Join(s.Dir, what.name)}
	fatal.On(t, os.Mkdir(r.dir, 0o755))
	shared, protection := r.chooseOptions()
	r.write("policy.yaml", r.policy)
	r.write("evaluate.sh", r.script.evaluation(r.evaluationName()))
	for name, text := range r.script.files(r.wording, slices.Concat(shared, protection)) {
		r.write(name, text)
	}
	// A neighbour cannot affect a run with --requeue, but its files are among those that an observed run must equal.
	if r.script.neighbour != "" && (r.mode != requeueMode || r.script.has("observed")) {
		r.submitCompany("--output=output", "--wrap", r.script.neighbour)
	}
	if r.fault.kind == "inherited-nan" {
		r.write("unprotected.sh", r.script.files(r.wording, append(shared, "--checkpoint-dir=out"))["job.sh"])
		r.sbatch("unprotected.sh")
		return r
	}
	id := r.sbatch("job.sh")
	if r.script.has("successors") && r.fault.kind != "" {
		r.submitCompany("--dependency=afterok:"+id, "--output=published", "--wrap", "true")
		r.submitCompany("--dependency=afterany:"+id, "--output=followed", "--wrap", "true")
	}
	return r
}

// chooseOptions returns the options that all modes have, and those of the run's mode.
func (r *run) chooseOptions() (shared, protection []string) {
	shared = append([]string{"--job-name=" + r.name, "--output=output", "--open-mode=append", "--mem=300M"}, r.script.sharedOptions...)
	if r.fault.kind == "drain" {
		shared = append(shared, "--partition=solo", "--exclusive")
	}
	protection = []string{r.mode}
	if r.mode != requeueMode {
		protection = append(protection, r.script.options...)
	}
	if r.mode == protectedMode && r.script.has("evaluations") {
		protection = append(protection, "--evaluate=evaluate.sh")
	}
	if r.policy != "" {
		protection = append(protection, "--policy=policy.yaml")
	}
	return shared, protection
}

func (r *run) write(name, text string) {
	fatal.On(r.t, os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o644))
}

func (r *run) exists(name string) bool {
	_, err := os.Stat(filepath.Join(r.dir, name))
	return err == nil
}

// sbatch returns the new job's id.
func (r *run) sbatch(args ...string) (id string) {
	variables := []string{"FAULT=" + r.fault.String(), "RENAMED=" + listRenamed()}
	submitted := r.RunWith(cluster.Command{Name: "sbatch", Args: args, Dir: r.dir, Env: variables})
	if _, err := fmt.Sscanf(submitted.Stdout, "Submitted batch job %s", &id); err != nil {
		r.t.Fatalf("sbatch %v in %s: %s", args, r.dir, submitted.Stderr)
	}
	return id
}

func (r *run) submitCompany(args ...string) {
	r.sbatch(append([]string{"--job-name=" + r.companyName(), "--open-mode=append", "--mem=100M"}, args...)...)
}

// await lets runs come to rest, and reads their outcomes. A run that exhausts the patience counts as stopped.
func await(runs ...*run) {
	deadline := time.Now().Add(patience)
	for i, r := range runs { // Asking for one run at a time spares the controller.
		for r.goesOn() && time.Now().Before(deadline) {
			time.Sleep(time.Second)
			for _, other := range runs[i:] {
				other.actIfDue()
			}
		}
		r.finish()
	}
}

func (r *run) listJobs(names ...string) []*apiv1.Job {
	request := &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Names: names}, Brief: true}
	listed, err := r.api.Jobs().ListJobs(r.t.Context(), request)
	fatal.On(r.t, err)
	return listed.Jobs
}

func (r *run) goesOn() bool {
	var isRunning, isWaiting bool
	var heldJob *apiv1.Job
	for _, job := range r.listJobs(r.name, r.companyName(), r.evaluationName()) {
		if job.Spec.Name == r.name && job.Id >= r.lastJob.GetId() {
			r.lastJob = job
		}
		switch status := job.Status; {
		case status.State == apiv1.JobState_JOB_STATE_RUNNING || status.Completing:
			isRunning = true
		case status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY:
			heldJob = job
		case status.Reason == apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED:
		case status.State < apiv1.JobState_JOB_STATE_RUNNING:
			isWaiting = true
		}
	}
	if heldJob != nil && !isRunning && r.lastJob.Status.State < apiv1.JobState_JOB_STATE_RUNNING {
		r.lastJob = heldJob
	}
	return isRunning || isWaiting && heldJob == nil // A successor waits for ever behind a held job.
}

func (r *run) isHeld() bool {
	return r.lastJob.GetStatus().GetReason() == apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY
}

func (r *run) finish() {
	state := r.lastJob.GetStatus().GetState()
	intended := apiv1.JobState_JOB_STATE_COMPLETED
	if r.script.has("quality gate") {
		intended = apiv1.JobState_JOB_STATE_FAILED
	}
	declared := terms{areStages: r.script.hasAny("stages", "undeclared"), hasOnlyTimes: r.script.has("two counters") && !r.script.has("trainer")}
	if r.mode == protectedMode {
		declared.kept = r.script.kept
	}
	r.outcome = readOutcome(os.DirFS(r.dir), "record", state == intended, declared)
	r.end = state.String()
	if r.isHeld() {
		r.end = held
	} else if state <= apiv1.JobState_JOB_STATE_RUNNING {
		r.end = restless
	}
	r.hasSucceeded = state == apiv1.JobState_JOB_STATE_COMPLETED || r.exists("published")
	r.isFollowed = r.exists("followed")
	for _, job := range r.listJobs(r.name, r.companyName()) {
		if job.Status.State <= apiv1.JobState_JOB_STATE_RUNNING {
			r.Run(r.dir, "scancel", fmt.Sprint(job.Id)) // It may have ended meanwhile.
		}
	}
	if r.drainedNode != "" {
		r.Must(r.dir, "muster", "nodes", "resume", r.drainedNode)
	}
}

// findViolations judges the run, its neighbour's files and its evaluations.
func (r *run) findViolations(e expectation) []string {
	violations := findViolations(r.outcome, e)
	violations = append(violations, readOutcome(os.DirFS(r.dir), neighbourRecord, true, terms{}).harms...)
	for _, job := range r.listJobs(r.evaluationName()) {
		if job.Status.State == apiv1.JobState_JOB_STATE_COMPLETED {
			output, err := os.ReadFile(filepath.Join(r.dir, fmt.Sprint("evaluation-", job.Id)))
			fatal.On(r.t, err)
			violations = append(violations, findMisreading(string(output))...)
		}
	}
	return violations
}

// describe has what Muster says, which helps to find the cause of a verdict.
func (r *run) describe() string {
	status := r.lastJob.GetStatus()
	text := fmt.Sprintf("%s has the record and the output. The last job was %v: %s\n", r.dir, status.GetState(), status.GetSentence())
	var attempts []*apiv1.Attempt
	for _, listed := range r.listJobs(r.name) {
		job, err := r.api.Jobs().GetJob(r.t.Context(), &apiv1.GetJobRequest{JobId: listed.Id})
		fatal.On(r.t, err)
		attempts = append(attempts, job.Attempts...)
	}
	for _, a := range attempts {
		text += fmt.Sprintf("job %d, attempt %d: %s; the verdict is {%v}\n", a.JobId, a.Number, a.EndSentence, a.Verdict)
		for _, p := range a.TrainingProcesses {
			since := func(t *timestamppb.Timestamp) float64 { return max(0, t.AsTime().Sub(a.StartTime.AsTime()).Seconds()) }
			text += fmt.Sprintf("  process %d of step %d, %.2f to %.2f s, exit {%v} known %v, directory %03x, from step %d to {%v}\n", p.Pid,
				int32(p.StepId), since(p.StartTime), since(p.EndTime), p.Exit, p.Exit != nil, p.Directory%0x1000, p.FirstStep, p.Reached)
		}
	}
	return text + r.Run(r.dir, "muster", "checkpoint", "list", fmt.Sprint(r.lastJob.GetId())).Stdout
}
