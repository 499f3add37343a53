package stacks

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/node/rights"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func startTask(t *testing.T, rank uint32, environ ...string) *nodev1.TaskUsage {
	cmd := exec.Command("/bin/sh", "-c", "echo; read never")
	cmd.Env = environ
	input, _ := cmd.StdinPipe()
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = input.Close(), cmd.Wait() })
	if _, err := output.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return &nodev1.TaskUsage{Rank: rank, Pids: []uint32{uint32(cmd.Process.Pid)}}
}

func TestStacksThatDifferOnlyInIdsAndAddressesAreGrouped(t *testing.T) {
	request := Request{
		Tasks:   []*nodev1.TaskUsage{startTask(t, 0), startTask(t, 1, "RANK=9"), startTask(t, 2, "ODD=1")},
		Program: []string{"/bin/sh", "-c", `echo "process $0 at 0x$0"; grep -c ODD /proc/$0/environ; seq -f frame%g 20`},
	}
	stacks, whyNone := Collect(t.Context(), request)
	if len(stacks) != 2 || !slices.Equal(stacks[0].Ranks, []uint32{0, 9}) || stacks[1].Processes != 1 || !strings.HasSuffix(stacks[1].Frames, "\nframe20") {
		t.Errorf("the stacks are %v (%s)", stacks, whyNone)
	}
}

func TestTheFlightRecorderIsTriggeredEvenWithoutStacks(t *testing.T) {
	stem := filepath.Join(t.TempDir(), "trace")
	if err := syscall.Mkfifo(stem+"3.pipe", 0o600); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(stem+"3.pipe", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	user := rights.User{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	stacks, whyNone := Collect(t.Context(), Request{User: user, Tasks: []*nodev1.TaskUsage{startTask(t, 3, "TORCH_NCCL_DEBUG_INFO_PIPE_FILE="+stem)}})
	if _, err := pipe.WriteString("end\n"); err != nil {
		t.Fatal(err)
	}
	if line, _ := bufio.NewReader(pipe).ReadString('\n'); line != "1\n" || len(stacks) > 0 || !strings.Contains(whyNone, "no Python process") {
		t.Errorf("the pipe has %q, and the stacks are %v (%s)", line, stacks, whyNone)
	}
}

func TestWorkersDoNotPushTheHungRankOut(t *testing.T) {
	request := Request{Program: []string{"/bin/sh", "-c", `exec grep -z ^AT= /proc/$0/environ`}}
	for rank, place := range append(slices.Repeat([]string{"AT=all_reduce"}, 7), "AT=stuck") {
		task := startTask(t, uint32(rank), place)
		for worker := range 20 {
			task.Pids = append(task.Pids, startTask(t, 0, fmt.Sprint("AT=loader", worker)).Pids...)
		}
		request.Tasks = append(request.Tasks, task)
	}
	stacks, whyNone := Collect(t.Context(), request)
	for _, s := range stacks {
		if strings.Contains(s.Frames, "stuck") && slices.Equal(s.Ranks, []uint32{7}) {
			return
		}
	}
	t.Errorf("rank 7 is not among the stacks %v (%s)", stacks, whyNone)
}
