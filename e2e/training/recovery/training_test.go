package recovery

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// training is a job of two ranks that learns to read digits, and saves every 20 steps.
type training struct {
	t    *testing.T
	c    *cluster.Cluster
	api  *client.Client
	name string
	id   uint32
}

const steps, saveEvery = 400, 20

// program is the command line of the training whose checkpoints lie in the directory of its name.
func program(t *testing.T, name string) []string {
	return []string{filepath.Join(cluster.Bin(t), "examples", "train"), "--dir", name, "--steps", strconv.Itoa(steps), "--save-every", strconv.Itoa(saveEvery),
		"--log-every", "1", "--keep", "1000", "--pace", "20ms"}
}

// train submits one over two nodes, unless change says something else. script is empty for a job without one.
func train(t *testing.T, c *cluster.Cluster, name, script string, change func(*apiv1.JobSpec)) *training {
	t.Helper()
	r := &training{t: t, c: c, api: c.Client(), name: name}
	spec := &apiv1.JobSpec{
		Name: name, Kind: apiv1.JobKind_JOB_KIND_RUN, WorkDir: c.Dir, StdoutPath: name + ".out", Requeue: true, Umask: 0o22,
		Resources: &apiv1.ResourceRequest{NodesMin: 2, Ntasks: 2, CpusPerTask: 1, MemoryPerNodeMb: 100}, TimeLimitS: 600,
		Args:        program(t, name),
		Checkpoint:  &apiv1.CheckpointOptions{Directories: []string{filepath.Join(c.Dir, "%x")}, ScanIntervalS: 5},
		TaskOptions: &apiv1.TaskOptions{KillOnBadExit: true},
	}
	if script != "" {
		spec.Kind, spec.Args = apiv1.JobKind_JOB_KIND_BATCH, nil
	}
	if change != nil {
		change(spec)
	}
	environment := strings.Join(c.Env, "\x00") + "\x00TRAIN=" + strings.Join(program(t, name), " ") + "\x00"
	answer, err := r.api.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{
		{Spec: spec, Script: []byte(script), Environment: []byte(environment)}}})
	if err != nil || answer.Results[0].Refusal != nil {
		t.Fatalf("submit %s: %v, %v", name, answer, err)
	}
	r.id = answer.Results[0].JobId
	return r
}

// after is the rule for a class of failures.
func after(class apiv1.FailureClass, action apiv1.RecoveryAction) *apiv1.RecoveryPolicy {
	return &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: class, Action: action}}}
}

func (r *training) job() *apiv1.GetJobResponse {
	r.t.Helper()
	answer, err := r.api.Jobs().GetJob(r.t.Context(), &apiv1.GetJobRequest{JobId: r.id})
	if err != nil {
		r.t.Fatal(err)
	}
	return answer
}

// attempt returns an attempt, counted from 1; it has no fields set if there is none yet.
func (r *training) attempt(n int) *apiv1.Attempt {
	r.t.Helper()
	for _, a := range r.job().Attempts {
		if int(a.Number) == n {
			return a
		}
	}
	return &apiv1.Attempt{}
}

// ledger returns the complete checkpoints that can be resumed from, oldest entry first.
func (r *training) ledger() []*apiv1.Checkpoint {
	r.t.Helper()
	answer, err := r.api.Checkpoints().ListCheckpoints(r.t.Context(), &apiv1.ListCheckpointsRequest{JobId: r.id})
	if err != nil {
		r.t.Fatal(err)
	}
	var good []*apiv1.Checkpoint
	for _, c := range answer.Checkpoints {
		if c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !c.Torn {
			good = append(good, c)
		}
	}
	return good
}

// saved are the checkpoints on disk, the newest last.
func (r *training) saved() []string {
	r.t.Helper()
	files, err := filepath.Glob(filepath.Join(r.c.Dir, r.name, "step-*.safetensors"))
	if err != nil {
		r.t.Fatal(err)
	}
	return files
}

// resumesFromTheNewest fails the test unless an attempt resumes from the newest checkpoint that was saved before it began, and returns that.
func (r *training) resumesFromTheNewest(a *apiv1.Attempt) (newest string) {
	r.t.Helper()
	for _, path := range r.saved() {
		if info, err := os.Stat(path); err == nil && info.ModTime().Before(a.StartTime.AsTime()) {
			newest = path
		}
	}
	if from := a.Resume.GetPath(); from != newest || newest == "" {
		r.t.Errorf("it resumes from %q; the newest that was saved before is %q", from, newest)
	}
	return newest
}

// completes waits for the end of the training.
func (r *training) completes() {
	r.t.Helper()
	r.c.Eventually(cluster.Slack(90*time.Second), "the training "+r.name+" is over", func() bool {
		switch state := r.job().Job.Status.State; state {
		case apiv1.JobState_JOB_STATE_COMPLETED:
			return true
		case apiv1.JobState_JOB_STATE_PENDING, apiv1.JobState_JOB_STATE_CONFIGURING, apiv1.JobState_JOB_STATE_RUNNING:
			return false
		default:
			r.t.Fatalf("the training is %v: %s\n%s", state, r.job().Job.Status.Sentence, r.output())
			return false
		}
	})
}

func (r *training) output() string {
	r.t.Helper()
	text, err := os.ReadFile(filepath.Join(r.c.Dir, r.name+".out"))
	if err != nil {
		r.t.Fatal(err)
	}
	return string(text)
}

// says waits until the output has all texts.
func (r *training) says(texts ...string) {
	r.t.Helper()
	for _, want := range texts {
		r.c.Eventually(cluster.Slack(10*time.Second), fmt.Sprintf("the output of %s says %q", r.name, want), func() bool { return strings.Contains(r.output(), want) })
	}
}

// signal sends a signal to the process of a rank.
func (r *training) signal(rank int, s syscall.Signal) {
	r.t.Helper()
	mark, who := fmt.Appendf(nil, "SLURM_JOB_ID=%d\x00", r.id), fmt.Appendf(nil, "SLURM_PROCID=%d\x00", rank)
	files, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		r.t.Fatal(err)
	}
	for _, file := range files {
		env, err := os.ReadFile(file)
		if err != nil || !bytes.Contains(env, mark) || !bytes.Contains(env, who) || !bytes.Contains(env, []byte(r.c.Dir)) {
			continue
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err != nil {
			r.t.Fatal(err)
		}
		if err := syscall.Kill(pid, s); err != nil {
			r.t.Fatal(err)
		}
		return
	}
	r.t.Fatalf("job %d has no process of rank %d", r.id, rank)
}

// losses are what the training printed, by step; every line of a step must say the same.
func (r *training) losses() map[int]string {
	r.t.Helper()
	all := map[int]string{}
	for _, m := range regexp.MustCompile(`(?m)^step (\d+) loss (\S+)$`).FindAllStringSubmatch(r.output(), -1) {
		step, err := strconv.Atoi(m[1])
		if err != nil {
			r.t.Fatal(err)
		}
		if known, again := all[step]; again && known != m[2] {
			r.t.Errorf("step %d had the loss %s before the job began again, and %s after", step, known, m[2])
		}
		all[step] = m[2]
	}
	return all
}

// learnsAs fails the test unless the training learned exactly what an undisturbed one did.
func (r *training) learnsAs(other *training) {
	r.t.Helper()
	losses, want := r.losses(), other.losses()
	for step := 1; step <= steps; step++ {
		if losses[step] == "" || losses[step] != want[step] {
			r.t.Fatalf("the loss of step %d is %q, and %q in a training that nobody disturbed", step, losses[step], want[step])
		}
	}
	last := fmt.Sprintf("step-%08d.safetensors", steps)
	a, err := os.ReadFile(filepath.Join(r.c.Dir, r.name, last))
	b, otherErr := os.ReadFile(filepath.Join(r.c.Dir, other.name, last))
	if err != nil || otherErr != nil || !bytes.Equal(a, b) {
		r.t.Errorf("the trainings end with different parameters (%v, %v)", err, otherErr)
	}
}
