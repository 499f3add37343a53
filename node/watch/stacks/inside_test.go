package stacks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	asNobody    = "setpriv --reuid=65534 --regid=65534 --clear-groups "
	showPlace   = "id -u; readlink /proc/self/ns/user /proc/self/ns/mnt; cat /proc/self/cgroup"
	leaveAChild = "setsid sh -c 'echo $$; exec >&-; exec sleep 177' 2>&- & sleep 0.2"
)

func makeStepGroup(t *testing.T) *cgroup.Group {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	hierarchy, missing := cgroup.Detect(cgroup.Detection{Node: fmt.Sprint("test-stacks-", os.Getpid())})
	if hierarchy == nil {
		t.Skipf("needs cgroups: %v", missing)
	}
	t.Cleanup(func() {
		_, _, err := hierarchy.Clean(context.Background(), func(cgroup.Name) bool { return false })
		if err := errors.Join(err, hierarchy.RemoveNode()); err != nil {
			t.Error(err)
		}
	})
	step, err := hierarchy.Step(1, 1, 0)
	if err != nil {
		t.Fatal(err)
	}
	return step
}

func TestAUsersProgramRunsWhereTheTaskDoes(t *testing.T) {
	step := makeStepGroup(t)
	group, err := step.Task(0)
	if err != nil {
		t.Fatal(err)
	}
	request := Request{User: rights.User{UID: 65534, GID: 65534}, Steps: []usage.Step{{Cgroup: step}}}
	for name, wrapper := range map[string]string{
		"plain":       asNobody,
		"private tmp": "unshare --mount " + asNobody,
		"container":   asNobody + "unshare --map-root-user --mount ",
	} {
		t.Run(name, func(t *testing.T) {
			task := exec.Command("/bin/sh", "-c", "exec "+wrapper+`sh -c "$0"`, "echo; read end; "+showPlace)
			input, _ := task.StdinPipe()
			output, _ := task.StdoutPipe()
			if err := task.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() { _, _ = input.Close(), task.Wait() }()
			if _, err := output.Read(make([]byte, 1)); err != nil {
				t.Skipf("this machine refuses %s", wrapper)
			}
			if err := group.Attach(task.Process.Pid); err != nil {
				t.Fatal(err)
			}
			p := listProcesses([]*nodev1.TaskUsage{{Pids: []uint32{uint32(task.Process.Pid)}}})[0]
			got, err := request.runInside(t.Context(), p, "/bin/sh", "-c", showPlace)
			_ = input.Close()
			if want, _ := io.ReadAll(output); got != string(want) || !strings.Contains(got, "task_0") {
				t.Errorf("the program ran in\n%s\nand the task in\n%s\n(%v)", got, want, err)
			}
		})
	}
}

func TestAUsersProgramLeavesNothingOnANodeWithoutCgroups(t *testing.T) {
	request := Request{User: rights.User{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}, Steps: []usage.Step{{}}}
	task := listProcesses([]*nodev1.TaskUsage{startTask(t, 0, "PATH=/usr/bin:/bin")})[0]
	output, err := request.runInside(t.Context(), task, "/bin/sh", "-c", leaveAChild)
	var child int
	if _, scanErr := fmt.Sscan(output, &child); scanErr != nil {
		t.Fatal(err, scanErr)
	}
	waketest.Eventually(t, "the program's child has ended", func() bool { return !procstat.IsAlive(child) })
	if !procstat.IsAlive(int(task.pid)) {
		t.Error("the task was killed")
	}
}
