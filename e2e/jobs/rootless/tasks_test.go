//go:build integration

package rootless

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// idle keeps a shell waiting in a way that lets its traps run.
const idle = "echo ready; while :; do sleep 0.05; done"

func TestTaskRunsInTheImageAsItsUserWithoutPrivilege(t *testing.T) {
	n := newNode(t)
	n.start(n.plan(nil, `cat version; id -u; id -un; id -g; grep CapEff /proc/self/status; [ $SLURM_TASK_PID = $$ ] && umask; ls /proc/$$/fd; true`)).
		expect("0:0", "one\n54321\ntrainer\n54322\nCapEff:\t0000000000000000\n0077\n0\n1\n2\n")
}

func TestRootRunsContainersToo(t *testing.T) {
	n := newNode(t)
	plan := n.plan(nil, "id -un; cat version")
	plan.Uid, plan.Gid, plan.Groups = 0, 0, nil
	n.start(plan).expect("0:0", "root\none\n")
}

func TestTasksShareOneContainerAndKeepTheirExits(t *testing.T) {
	n := newNode(t)
	n.start(n.plan(&apiv1.Container{Writable: new(true)},
		"echo a >/tmp/a; echo b >/b; touch /tmp/done; exit 7",
		"until [ -e /tmp/done ]; do sleep 0.01; done; cat /tmp/a /b; kill -SEGV $$",
	)).expect("7:0 0:11", "a\nb\n")
}

func TestOnlyTheListedRanksRunInAContainer(t *testing.T) {
	n := newNode(t)
	plan := n.plan(nil, "cat /app/version", "cat "+n.data+"/input")
	plan.Containers[0].Ranks = []uint32{0}
	plan.Tasks[1].Env = []string{"PATH=/usr/bin:/bin"}
	n.start(plan).expect("0:0 0:0", "one\ndata\n")
}

func TestSignalsReachTheTaskAfterTheAgentReconnects(t *testing.T) {
	n := newNode(t)
	s := n.start(n.plan(nil, "exec 2>/dev/null; trap 'echo usr1' USR1; trap 'echo usr2' USR2; trap 'echo term; exit 3' TERM; "+idle))
	s.awaitOutput("ready")
	must(t, s.Close())
	var err error
	s.Handle, err = run.Attach(s.ctx, s.dir)
	must(t, err)
	_, err = s.Deliver(s.ctx, &supervisorv1.Signal{Ordinal: 1, Signal: uint32(unix.SIGUSR1)})
	must(t, err)
	s.awaitOutput("usr1")
	_, err = s.Deliver(s.ctx, &supervisorv1.Signal{Ordinal: 2, Signal: uint32(unix.SIGUSR2), Tree: true})
	must(t, err)
	s.awaitOutput("usr2")
	_, err = s.End(s.ctx, &supervisorv1.Terminate{GraceMs: uint32(patience.Milliseconds())})
	must(t, err)
	s.expect("3:0", "ready\nusr1\nusr2\nterm\n")
}

func TestTaskHasItsTerminalInputLimitsAndCPUs(t *testing.T) {
	n := newNode(t)
	var allowed unix.CPUSet
	must(t, unix.SchedGetaffinity(0, &allowed))
	cpu := 0
	for !allowed.IsSet(cpu) {
		cpu++
	}
	plan := n.plan(nil, `read line; echo "got $line" >/dev/tty; stty size; echo files $(ulimit -n); grep Cpus_allowed_list /proc/self/status`)
	plan.ResourceLimits = []*supervisorv1.ResourceLimit{{Resource: unix.RLIMIT_NOFILE, Soft: 333}}
	task := plan.Tasks[0]
	task.StdinPath, task.Terminal = "", &supervisorv1.Terminal{Rows: 31, Columns: 99}
	task.CpuMask = append(make([]uint64, cpu/64), 1<<(cpu%64))
	s := n.start(plan)
	_, err := s.Input(s.ctx, 0, []byte("typed\n"), false)
	must(t, err)
	s.expectParts("0:0", "got typed", "31 99", "files 333", fmt.Sprintf("Cpus_allowed_list:\t%d\r", cpu))
}

func TestTaskReachesTheProcessManager(t *testing.T) {
	n := newNode(t)
	plan := n.plan(nil, `echo cmd=init pmi_version=1 pmi_subversion=1 >&$PMI_FD; read answer <&$PMI_FD; echo $answer; echo cmd=finalize >&$PMI_FD; read answer <&$PMI_FD`)
	plan.ProcessManager = &supervisorv1.ProcessManager{Size: 1, UniverseSize: 1, Nodes: 1, NodeList: "n1"}
	n.start(plan).expectParts("0:0", "cmd=response_to_init")
}

func TestTaskPrologRunsOnTheNodeAndItsVariablesReachTheTask(t *testing.T) {
	n := newNode(t)
	plan := n.plan(nil, "echo $FROM_PROLOG")
	plan.Tasks[0].Prologs = []string{n.write("prolog", "#!/bin/sh\necho export FROM_PROLOG=yes\necho print hello\n")}
	n.start(plan).expect("0:0", "hello\nyes\n")
}

func TestLeaseDeadlineKillsTheContainerInItsCgroup(t *testing.T) {
	n := newNode(t)
	name := fmt.Sprint("rootless-", os.Getpid())
	groups, missing := cgroup.Detect(cgroup.Detection{Node: name})
	if groups == nil {
		t.Skipf("needs cgroups: %v", missing)
	}
	t.Cleanup(func() {
		_, _, err := groups.Clean(context.Background(), func(cgroup.Name) bool { return false })
		must(t, err)
		must(t, groups.RemoveNode())
	})
	plan := n.plan(nil, "trap '' TERM; cat /proc/self/cgroup; sleep 1000 & "+idle)
	plan.ControlGroups = &supervisorv1.ControlGroups{Version: uint32(groups.Version()), JobId: 17, Attempt: 1}
	for controller, path := range groups.Roots() {
		plan.ControlGroups.Roots = append(plan.ControlGroups.Roots, &supervisorv1.ControlRoot{Controller: controller, Path: path})
	}
	boot, err := run.BootID()
	must(t, err)
	const lease = int64(8 * time.Second)
	plan.StopsItself, plan.BootId, plan.DeadlineBootNs = true, boot, run.BootNow()+lease
	s := n.start(plan)
	s.eventually("the task runs under a renewed lease", func() bool {
		_, err := s.Extend(s.ctx, run.BootNow()+lease)
		must(t, err)
		return strings.Contains(s.output(), "ready")
	})
	s.expectParts("0:9", name, "DUE TO NODE FAILURE")
}

func TestCrashOfTheSupervisorLeavesNothing(t *testing.T) {
	n := newNode(t)
	s := n.start(n.plan(&apiv1.Container{Writable: new(true)}, "touch /large; sleep 1000 & "+idle))
	s.awaitOutput("ready")
	must(t, unix.Kill(int(s.State().GetPid()), unix.SIGKILL))
	s.eventually("the step is concluded", func() bool { _, err := run.Conclude(s.ctx, s.dir); return err == nil })
	must(t, run.RemoveContainers(s.dir))
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	must(t, err)
	if run.HasContainers(s.dir) || strings.Contains(string(mounts), filepath.Base(n.dir)) {
		t.Errorf("files or mounts are left:\n%s%s", n.describeTree(s.dir), mounts)
	}
}

func TestFailureToStartNamesItsCause(t *testing.T) {
	n := newNode(t)
	n.write("image/bin/script", "#!/bin/bash\n")
	for name, c := range map[string]struct {
		change      func(*supervisorv1.StepPlan, *supervisorv1.ContainerPlan)
		exit, cause string
	}{
		"program": {func(p *supervisorv1.StepPlan, _ *supervisorv1.ContainerPlan) { p.Tasks[0].Args = []string{"python"} },
			"2:0", "execve(): python: No such file or directory"},
		"interpreter": {func(p *supervisorv1.StepPlan, _ *supervisorv1.ContainerPlan) { p.Tasks[0].Args = []string{"script"} },
			"2:0", "its interpreter is not in the container"},
		"working directory": {func(_ *supervisorv1.StepPlan, c *supervisorv1.ContainerPlan) { c.Options.WorkDir = "/absent" },
			"2:0", "the working directory /absent cannot be entered"},
		"mount source": {func(_ *supervisorv1.StepPlan, c *supervisorv1.ContainerPlan) {
			c.Options.Mounts = append(c.Options.Mounts, bind("/absent", "/data"))
		}, "1:0", "cannot mount /absent at /data: no such file"},
		"mount target": {func(_ *supervisorv1.StepPlan, c *supervisorv1.ContainerPlan) {
			c.Options.Mounts = append(c.Options.Mounts, bind(n.data, "/app/version"))
		}, "1:0", "app/version"},
		"runtime": {func(_ *supervisorv1.StepPlan, c *supervisorv1.ContainerPlan) { c.Runtime = "/absent/crun" },
			"1:0", "/absent/crun is not installed"},
		"helper": {func(_ *supervisorv1.StepPlan, c *supervisorv1.ContainerPlan) { c.Program = "/absent/muster-container" },
			"1:0", "/absent/muster-container cannot be started"},
	} {
		t.Log(name)
		plan := n.plan(new(apiv1.Container), "true")
		c.change(plan, plan.Containers[0])
		n.start(plan).expectParts(c.exit, c.cause)
	}
}

func TestSlurmCommandsAndSharedPathsAreInside(t *testing.T) {
	n := newNode(t)
	agentDir := filepath.Dir(n.write("agent/script", "echo script"))
	checkpoints := filepath.Join(n.data, "new/checkpoints")
	plan := n.plan(nil, fmt.Sprintf("srun --version && scontrol --version && muster --help && sh %s/script && touch %s/1", agentDir, checkpoints))
	container := plan.Containers[0]
	container.Commands, container.ReadOnlyPaths, container.WritableDirs = programs, []string{agentDir, "/absent"}, []string{checkpoints}
	n.start(plan).expectParts("0:0", "script\n")
	_, err := os.Stat(filepath.Join(checkpoints, "1"))
	must(t, err)
}
