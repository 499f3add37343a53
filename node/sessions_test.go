package node

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/sessions"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

// loginShell stands for sshd and the user's shell.
type loginShell struct {
	t      *testing.T
	pid    int
	input  io.WriteCloser
	output *bufio.Reader
}

func startShell(t *testing.T) loginShell {
	cmd := exec.CommandContext(t.Context(), "/bin/sh")
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return loginShell{t, cmd.Process.Pid, input, bufio.NewReader(output)}
}

// logIn waits until the job is root's last on the node, and opens a session.
func logIn(t *testing.T, a *Agent, job uint32) loginShell {
	t.Helper()
	waitFor(t, func() bool { return a.userOrders(0)[job] != nil })
	s := startShell(t)
	if err := a.AdoptSession(t.Context(), 0, s.pid); err != nil {
		t.Fatal(err)
	}
	s.expect(fmt.Sprintf("grep -q /job_%d.1/ /proc/self/cgroup", job), "0")
	return s
}

func (s loginShell) expect(command, status string) {
	s.t.Helper()
	fmt.Fprintln(s.input, command, "; echo $?")
	if got, err := s.output.ReadString('\n'); strings.TrimSpace(got) != status {
		s.t.Errorf("%s: status %q, error %v; want %s", command, got, err, status)
	}
}

func (s loginShell) isDead() bool {
	p, exists := cgroup.Look(s.pid)
	return !exists || p.State == "Z"
}

func (f *fake) startBatch(job uint32) {
	f.eventually("prepared", func() bool { return f.state(job, environ.BatchStep) == prepared })
	f.want(job, running)
	f.eventually("running", func() bool { return f.state(job, environ.BatchStep) == running })
}

func (f *fake) endAndReap(job uint32) {
	f.want(job, ended)
	f.eventually("reaped", func() bool { return f.reaped(job) })
}

// hybridV2 uses the cgroup2 mount of a machine with version 1. It has no controllers, but it limits devices.
func hybridV2(t *testing.T, _ string) func(*Config) {
	root, err := os.MkdirTemp("/sys/fs/cgroup/unified", "muster-test")
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = os.Remove(root) })
	h, err := cgroup.New(cgroup.V2, map[string]string{cgroup.Unified: root})
	if err != nil {
		t.Fatal(err)
	}
	return func(c *Config) { c.Groups = h }
}

func TestASessionHasItsJobsDevicesAndEndsWithItAfterARestart(t *testing.T) { checkSessionLife(t, kept) }

func TestSessionsWorkInCgroupV2(t *testing.T) { checkSessionLife(t, hybridV2) }

func checkSessionLife(t *testing.T, isolate func(*testing.T, string) func(*Config)) {
	dir := filepath.Join(visible(t), "agent")
	withCgroups := isolate(t, dir)
	change := func(c *Config) {
		withCgroups(c)
		c.Spec.Gpus = []*apiv1.Gpu{{Index: 0, DeviceFiles: []string{"/dev/zero"}}, {Index: 1, DeviceFiles: []string{"/dev/full"}}}
	}
	f := newFake(t)
	l := f.begin(dir, change)
	f.batch(3, dir, "", func(d *nodev1.DesiredAttempt) { d.Steps, d.Want, d.GpuMask = nil, running, []uint64{1} })
	first, second := logIn(t, l.a, 3), logIn(t, l.a, 3)
	second.expect("head -c0 /dev/zero", "0")
	second.expect("head -c0 /dev/full", "1")
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	l = f.begin(dir, change)
	logIn(t, l.a, 3)
	first.expect("true", "0")
	f.endAndReap(3)
	waitFor(t, func() bool { return first.isDead() && second.isDead() })
	if err := l.a.AdoptSession(t.Context(), 0, startShell(t).pid); !errors.Is(err, sessions.ErrNoJob) {
		t.Errorf("a login after the job's end: %v", err)
	}
}

func TestASessionThatRunsOutOfMemoryLeavesTheJobAlone(t *testing.T) {
	f, work := newFake(t), visible(t)
	dir := filepath.Join(work, "agent")
	withCgroups := kept(t, dir)
	l := f.begin(dir, func(c *Config) { withCgroups(c); c.BindCPUs = true })
	// The task is larger than the session can become.
	const script = "#!/bin/sh\ndd if=/dev/zero bs=70M count=1 | { head -c1 >/dev/null; touch full; until [ -e done ]; do sleep 0.1; done; }\n"
	f.batch(4, work, script, func(d *nodev1.DesiredAttempt) { d.MemoryMb = 100 })
	f.startBatch(4)
	s := logIn(t, l.a, 4)
	s.expect("[ $(nproc) = 1 ]", "0")
	s.expect("cd "+work+"; until [ -e full ]; do sleep 0.1; done; dd if=/dev/zero of=/dev/null bs=60M count=1", "137")
	s.expect("touch done", "0")
	f.finish(4)
	f.update(func() {
		if exit := f.ended(4, environ.BatchStep).GetExits()[0]; exit.GetOutOfMemory() || exit.GetCode() != 0 {
			t.Errorf("the job ended with %v", exit)
		}
	})
}

func TestTheAgentKillsOnlySessionsOfSelfFencingJobsAtTheDeadline(t *testing.T) {
	f, dir := newFake(t), filepath.Join(visible(t), "agent")
	l := f.begin(dir, kept(t, dir))
	f.batch(5, dir, "", func(d *nodev1.DesiredAttempt) { d.Steps, d.Want = nil, running })
	unfenced := logIn(t, l.a, 5)
	f.batch(6, dir, "", func(d *nodev1.DesiredAttempt) { d.Steps, d.Want, d.StopsItself = nil, running, true })
	fenced := logIn(t, l.a, 6)
	f.update(func() { f.noGrants = true })
	waitFor(t, fenced.isDead)
	unfenced.expect("true", "0")
	if err := l.a.AdoptSession(t.Context(), 0, startShell(t).pid); !errors.Is(err, sessions.ErrNoContact) {
		t.Errorf("a login after the deadline: %v", err)
	}
	f.endAndReap(5)
	f.endAndReap(6)
}

func TestASupervisorKillsSessionsAtTheDeadlineWithoutAnAgent(t *testing.T) {
	f, work := newFake(t), visible(t)
	dir := filepath.Join(work, "agent")
	change := kept(t, dir)
	l := f.begin(dir, change)
	f.batch(7, work, "#!/bin/sh\nexec sleep 100\n", func(d *nodev1.DesiredAttempt) { d.StopsItself = true })
	f.startBatch(7)
	s := logIn(t, l.a, 7)
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, s.isDead)
	f.begin(dir, change)
	f.finish(7)
}

func TestSessionsEndEvenIfATaskIsUnkillable(t *testing.T) {
	f, work := newFake(t), visible(t)
	dir := filepath.Join(work, "agent")
	l := f.begin(dir, kept(t, dir))
	f.batch(8, work, "#!/bin/sh\nuntil [ -e done ]; do sleep 0.1; done\n", nil)
	f.startBatch(8)
	s, task := logIn(t, l.a, 8), startShell(t)
	s.expect("touch "+work+"/done", "0")
	f.eventually("ended", func() bool { return f.ended(8, environ.BatchStep) != nil })
	stuck, _ := cgroup.Look(task.pid)
	l.a.mu.Lock()
	l.a.attempts.runningAttempt(8, 1).steps[environ.BatchStep].final = &supervisorv1.StepState{Stuck: run.StuckProcesses([]cgroup.Process{stuck})}
	l.a.mu.Unlock()
	f.want(8, ended)
	waitFor(t, s.isDead)
	_ = task.input.Close()
	f.endAndReap(8)
}
