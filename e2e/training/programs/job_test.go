//go:build integration

package programs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

var (
	// patience bounds each wait. The longest includes a failure, the pause before a retry, and a framework's start.
	patience = cluster.Slack(150 * time.Second)
	// slowStep is the duration of a step between a fault and the restart.
	slowStep = cluster.Slack(time.Second / 2)
)

const (
	heldReason = "JobHeldRecovery"
	quickStep  = 50 * time.Millisecond
	// looksWhileQuiet keeps the many tests that wait side by side from using up the processors.
	looksWhileQuiet = 200
)

// job is a batch job of one program, in a directory of its own.
type job struct {
	t       *testing.T
	cluster *cluster.Cluster
	program *program
	dir, id string
	// policy is the text of its policy file, if it has one.
	policy string
	// starts is how often the program should have started so far.
	starts int
	// stepTime is how long an undisturbed step takes. quietTime is for how long the program may make none.
	stepTime, quietTime time.Duration
	// inexactSave is a copy of a checkpoint that the job has resumed from, and from which its framework cannot resume exactly.
	inexactSave []byte
}

func newJob(t *testing.T, c *cluster.Cluster, p *program, name string) *job {
	return &job{t: t, cluster: c, program: p, dir: filepath.Join(c.Dir, name), policy: p.policy, starts: 1, stepTime: quickStep}
}

func (j *job) write(name, text string) {
	path := filepath.Join(j.dir, name)
	fatal.On(j.t, os.MkdirAll(filepath.Dir(path), 0o755))
	fatal.On(j.t, os.WriteFile(path, []byte(text), 0o644))
}

func (j *job) must(command string, args ...string) string {
	j.t.Helper()
	return j.cluster.Must(j.dir, command, args...)
}

func (j *job) submit(script string, options ...string) {
	j.write("job.sh", fmt.Sprintf("#!/bin/bash\nPATH=%s:$PATH\n%s\n", filepath.Dir(j.program.findPython(j.t)), script))
	for _, source := range cluster.Files(j.t, "testdata/*.py") {
		text, err := os.ReadFile(source)
		fatal.On(j.t, err)
		j.write(filepath.Base(source), string(text))
	}
	// All nodes of all tests share one address, so no job can have the fixed port of a tutorial.
	headNode, err := subprocess.FreeAddresses(1)
	fatal.On(j.t, err)
	basics := []string{"--parsable", "--output=job.out", "--ntasks-per-node=1", fmt.Sprint("--nodes=", j.program.nodes)}
	if j.policy != "" {
		j.write("policy.yaml", j.policy)
		basics = append(basics, "--policy=policy.yaml")
	}
	outcome := j.cluster.RunWith(cluster.Command{
		Name: "sbatch", Dir: j.dir, Args: slices.Concat(basics, options, []string{"job.sh"}),
		Env: []string{
			"OMP_NUM_THREADS=1", "HEAD_NODE=" + headNode[0],
			"PROBE_DIR=" + j.dir, fmt.Sprint("PROBE_SLOW_STEP_SECONDS=", slowStep.Seconds()),
			fmt.Sprint("PROBE_STEP_SECONDS=", j.stepTime.Seconds()),
		},
	})
	if outcome.Code != 0 {
		j.t.Fatalf("sbatch: exit %d: %s", outcome.Code, outcome.Stderr)
	}
	j.id = strings.TrimSpace(outcome.Stdout)
	j.t.Cleanup(j.report)
}

func (j *job) report() {
	j.t.Logf("the %s job trained the steps %v", filepath.Base(j.dir), readRecord(j.dir))
	if j.t.Failed() {
		output, _ := os.ReadFile(filepath.Join(j.dir, "job.out")) // The job may not have started.
		j.t.Logf("its output ends with:\n%s", output[max(0, len(output)-2000):])
		j.t.Log(j.cluster.Run(j.dir, "muster", "postmortem", j.id).Stdout)
		j.t.Log(j.cluster.Run(j.dir, "muster", "checkpoint", "list", j.id).Stdout)
	}
}

// state returns the job's state and its reason.
func (j *job) state() string {
	return j.must("squeue", "--noheader", "--states=all", "--jobs", j.id, "--format=%T %r")
}

func (j *job) lastNode() string {
	list := j.must("squeue", "--noheader", "--jobs", j.id, "--format=%N")
	return slices.Max(strings.Fields(j.must("scontrol", "show", "hostnames", list)))
}

var atRest = regexp.MustCompile(`^(COMPLETED|FAILED|CANCELLED)|` + heldReason)

// await waits for a condition. It gives up as soon as the job has ended or is held, or the program has started too often.
func (j *job) await(what string, holds func() bool) {
	j.t.Helper()
	j.cluster.Eventually(patience+j.program.exitDelay+j.quietTime, what, func() bool {
		j.t.Helper()
		time.Sleep(j.quietTime / looksWhileQuiet)
		state := j.state()
		isMet := holds()
		if starts := len(readRecord(j.dir)); starts > j.starts {
			j.t.Fatalf("expected that %s, but the program has started %d times instead of %d", what, starts, j.starts)
		}
		if !isMet && atRest.MatchString(state) {
			j.t.Fatalf("expected that %s, but the job is %s", what, state)
		}
		return isMet
	})
}

// planStop makes the program wait for an order when it first gets to a step.
func (j *job) planStop(step int) { j.write(fmt.Sprint("stop-", step), "") }

// order tells probe.py how to go on from a stop.
func (j *job) order(step int, order string) { j.write(fmt.Sprint("order-", step), order) }

func (j *job) awaitStop(step int) {
	j.t.Helper()
	j.await(fmt.Sprint("the program stops at step ", step), func() bool {
		_, err := os.Stat(filepath.Join(j.dir, fmt.Sprint("stop-", step)))
		return os.IsNotExist(err)
	})
	// The failure must neither interrupt the last save, nor destroy the only one before any scan has seen it.
	if j.program.savesInBackground || j.program.keepsOneSave {
		j.awaitScan(lastSaveBefore(step))
	}
}

// awaitScan waits until the save of a step is listed. In a real training it would be minutes old by now.
func (j *job) awaitScan(step int) {
	j.t.Helper()
	listed := regexp.MustCompile(fmt.Sprintf(`(?m)^ *%d +complete`, step))
	j.await("the save is listed", func() bool { return listed.MatchString(j.must("muster", "checkpoint", "list", j.id)) })
}

// awaitRestart waits until the program trains again, and returns the interrupted run and the new one.
func (j *job) awaitRestart() (before, after run) {
	j.t.Helper()
	j.starts++
	var runs []run
	j.await("the program trains again", func() bool {
		runs = readRecord(j.dir)
		return len(runs) == j.starts && runs[j.starts-1].first > 0
	})
	return runs[j.starts-2], runs[j.starts-1]
}

func (j *job) expectResumeFrom(step int) {
	j.t.Helper()
	if _, after := j.awaitRestart(); after.first != step+1 {
		j.t.Fatalf("the program resumed from step %d instead of %d", after.first-1, step)
	}
}

// awaitWeights waits until the job has completed, and returns the digest of its final weights.
func (j *job) awaitWeights() string {
	j.t.Helper()
	j.await("the job completes", func() bool { return strings.HasPrefix(j.state(), "COMPLETED") })
	runs := readRecord(j.dir)
	if len(runs) == 0 {
		j.t.Fatal("the job has completed, but the program never started")
	}
	final := runs[len(runs)-1]
	if final.last != lastStep || final.weights == "" || final.weights == "NaN" {
		j.t.Fatalf("the job has completed, but the program's last run is %v", final)
	}
	return final.weights
}

// expectRightWeights compares the final weights with those of an undisturbed run, or of the framework's own resume.
func (j *job) expectRightWeights() {
	j.t.Helper()
	got := j.awaitWeights()
	var want string
	if j.inexactSave != nil {
		want = j.program.resumeByHand(j.t, j.cluster, j.inexactSave)
	} else {
		want = j.program.trainUndisturbed(j.t, j.cluster)
	}
	if got != want {
		j.t.Errorf("the final weights are %s instead of %s", got, want)
	}
}
