package launch

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// points are those of a step's life on a node, in their order, and the file that is there from then on: in the step's directory, or written
// by its task (in the test's).
var points = []struct{ name, file string }{
	{"preparing", "step"}, {"prepared", "socket"}, {"starting", "started"}, {"running", "task/begun.0"}, {"ending", "task/ending.0"},
	{"reporting", "result"}, {"reaping", "reported"},
}

// life is what each task does: it says how often it ran and where it is, and exits with 7 and its rank.
const life = `echo once >>count.$SLURM_PROCID; touch begun.$SLURM_PROCID; while [ -e hold ]; do sleep 0.1; done; ` +
	`sleep 0.3; touch ending.$SLURM_PROCID; sleep 0.1; exit $((7 + SLURM_PROCID))`

// faults are what happens to one process of a step, and what may come of it.
var faults = []struct {
	name     string
	signal   syscall.Signal
	campaign bool // only there
	// victim returns the processes; the step's directory on n1 is given.
	victim func(c *cluster.Cluster, srun int, dir string) []int
	// lossy: tasks are lost with it; then srun must say so.
	lossy bool
}{
	{name: "the agent is stopped", signal: syscall.SIGSTOP, victim: agentOf},
	{name: "srun is killed", signal: syscall.SIGKILL, victim: srunOf},
	{name: "the supervisor is killed", signal: syscall.SIGKILL, victim: supervisorOf, lossy: true},
	{name: "the agent is killed", signal: syscall.SIGKILL, victim: agentOf, campaign: true},
	{name: "srun is stopped", signal: syscall.SIGSTOP, victim: srunOf, campaign: true},
	{name: "the supervisor is stopped", signal: syscall.SIGSTOP, victim: supervisorOf, campaign: true},
}

func agentOf(c *cluster.Cluster, _ int, _ string) []int   { return []int{c.Process("n1").Pid} }
func srunOf(_ *cluster.Cluster, srun int, _ string) []int { return []int{srun} }

// supervisorOf finds it by its command line. Before it has been given its step there is none.
func supervisorOf(_ *cluster.Cluster, _ int, dir string) []int {
	return processes(func(args []string) bool {
		return len(args) > 1 && strings.HasPrefix(filepath.Base(args[0]), "muster-supervisor") && sameFile(args[1], dir)
	})
}

// sameFile tells whether two paths lead to one file. Other clusters on this machine have steps of the same names.
func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}

// processes lists those whose command lines are as described.
func processes(are func(args []string) bool) []int {
	var found []int
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			continue // it has ended
		}
		if are(strings.Split(strings.TrimRight(string(text), "\x00"), "\x00")) {
			pid, _ := strconv.Atoi(strings.Split(file, "/")[2])
			found = append(found, pid)
		}
	}
	return found
}

// Whatever is killed or stopped, and whenever: the step's end is the true one, or an explicit failure; srun and the job come to an end; no task
// runs twice in an attempt, none is left.
func TestAFaultAnywhereInAStepsLifeLosesNoOutcome(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	for _, fault := range faults {
		if fault.campaign && !cluster.Campaign() {
			continue
		}
		for _, point := range points {
			t.Run(fault.name+" while the step is "+point.name, func(t *testing.T) {
				r := &faulted{t: t, c: c, dir: filepath.Join(c.Dir, strings.ReplaceAll(t.Name(), "/", "-"))}
				r.run(point.file, fault.signal, fault.victim, fault.lossy)
			})
		}
	}
}

// faulted is one step that something happens to.
type faulted struct {
	t   *testing.T
	c   *cluster.Cluster
	dir string // where its tasks run
}

func (r *faulted) run(file string, signal syscall.Signal, victim func(*cluster.Cluster, int, string) []int, lossy bool) {
	t, c := r.t, r.c
	if err := os.Mkdir(r.dir, 0o777); err != nil {
		t.Fatal(err)
	}
	// On a busy machine the tasks would end before their supervisor is found.
	hold, mustRun := filepath.Join(r.dir, "hold"), file == "task/begun.0"
	if mustRun {
		if err := os.WriteFile(hold, nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	steps := filepath.Join(filepath.Dir(c.Socket()), "steps")
	before := entries(t, steps)
	cmd, out, errs := start(t, c, "-J", filepath.Base(r.dir), "-D", r.dir, "-N2", "-n2", "sh", "-c", life)
	var text bytes.Buffer
	ended := make(chan error, 1)
	go func() {
		_, _ = text.ReadFrom(out) // it ends with srun
		ended <- cmd.Wait()
	}()
	dir := r.reach(steps, before, file)
	pids := victim(c, cmd.Process.Pid, dir)
	if len(pids) == 0 && mustRun {
		t.Error("there was nobody to do it to")
	}
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // it may have ended meanwhile
	}
	_ = os.Remove(hold) // Most runs have none.
	if signal == syscall.SIGSTOP {
		time.Sleep(time.Second) // for that long nothing happens there: the fault itself, no wait for something
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	} else if c.Process("n1").Pid == 0 || !c.Process("n1").Alive {
		c.Dev("start", "n1")
	}
	select {
	case <-ended:
	case <-time.After(cluster.Slack(90 * time.Second)):
		_ = cmd.Process.Kill()
		t.Fatalf("srun is stuck: %s", errs)
	}
	code := cmd.ProcessState.ExitCode()
	job := r.over()
	r.judge(job, code, slices.Contains(pids, cmd.Process.Pid) && signal == syscall.SIGKILL, lossy, errs.String())
	c.Eventually(cluster.Slack(20*time.Second), "no task is left", func() bool {
		return len(processes(func(args []string) bool { return len(args) == 3 && args[2] == life })) == 0
	})
}

func entries(t *testing.T, dir string) map[string]bool {
	list, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, e := range list {
		names[e.Name()] = true
	}
	return names
}

// reach waits until the step has come to a point of its life on n1, and returns its directory there.
func (r *faulted) reach(steps string, before map[string]bool, file string) string {
	for deadline := time.Now().Add(cluster.Slack(30 * time.Second)); time.Now().Before(deadline); time.Sleep(200 * time.Microsecond) {
		for name := range entries(r.t, steps) {
			if before[name] {
				continue
			}
			path := filepath.Join(steps, name, file)
			if own, ok := strings.CutPrefix(file, "task/"); ok {
				path = filepath.Join(r.dir, own)
			}
			if _, err := os.Stat(path); err == nil {
				return filepath.Join(steps, name)
			}
		}
	}
	r.t.Fatalf("the step never got as far as %s", file)
	return ""
}

// over waits for the job's end and returns its steps.
func (r *faulted) over() (job *apiv1.GetJobResponse) {
	jobs := r.c.Client().Jobs()
	list, err := jobs.ListJobs(r.t.Context(), &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Names: []string{filepath.Base(r.dir)}}, Brief: true})
	if err != nil || len(list.Jobs) != 1 {
		r.t.Fatalf("the job: %v, %v", list, err)
	}
	r.c.Eventually(cluster.Slack(90*time.Second), "the job is over and accounted for", func() bool {
		if job, err = jobs.GetJob(r.t.Context(), &apiv1.GetJobRequest{JobId: list.Jobs[0].Id}); err != nil {
			r.t.Fatal(err)
		}
		s := job.GetJob().GetStatus()
		return s.GetEndTime() != nil && !s.GetCompleting()
	})
	return job
}

// judge compares what is known of the end with what the tasks did.
func (r *faulted) judge(job *apiv1.GetJobResponse, code int, killed, lossy bool, errs string) {
	t := r.t
	var last *apiv1.Step
	for _, step := range job.GetSteps() {
		if last == nil || step.GetAttempt() > last.GetAttempt() {
			last = step
		}
	}
	known, truth := map[uint32]*apiv1.TaskExit{}, true
	for _, exit := range last.GetExits() {
		for i := range exit.GetCount() {
			known[exit.GetFirstRank()+i] = exit
		}
	}
	attempts := int(last.GetAttempt())
	for rank := range uint32(2) {
		exit := known[rank]
		truth = truth && exit.GetCode() == 7+rank && exit.GetSignal() == 0
		if exit == nil || exit.GetCode() != 7+rank && !exit.GetEndedBySupervisor() && exit.GetLaunchError() == "" {
			t.Errorf("rank %d: the controllers know the end %v", rank, exit)
		}
		count, _ := os.ReadFile(filepath.Join(r.dir, fmt.Sprintf("count.%d", rank)))
		if n := strings.Count(string(count), "once"); n > attempts || truth && n == 0 {
			t.Errorf("rank %d ran %d times in %d attempts", rank, n, attempts)
		}
	}
	if !truth && !lossy {
		t.Errorf("the true end was lost: %v, job %v", last, job.GetJob().GetStatus())
	}
	want := 8
	if !truth {
		want = code // any, if it says that something failed
	}
	if !killed && (code != want || code == 0 || !truth && errs == "") {
		t.Errorf("srun exits with %d and says %q; the step is %v", code, errs, last)
	}
	if state := job.GetJob().GetStatus().GetState(); state == apiv1.JobState_JOB_STATE_COMPLETED {
		t.Errorf("the job counts as completed: %v", job.GetJob().GetStatus())
	}
}
