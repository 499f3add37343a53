// Package procstattest starts processes in unusual states, for tests of code that reads /proc.
//
// It is not meant for other programs.
package procstattest

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/procstat"
)

// childName is the argv[0] with which the test binary acts as the child.
const childName = "procstattest-child"

// Package initialisation runs on the process's first thread. The runtime's other threads outlive it.
func init() {
	if os.Args[0] == childName {
		_, _, _ = syscall.RawSyscall(syscall.SYS_EXIT, 0, 0, 0) // does not return
	}
}

// StartWithoutFirstThread starts a process that shows as a zombie while other threads remain, as a killed training process does
// when one of its threads hangs in a driver. env is its environment. The test's cleanup kills and reaps it.
func StartWithoutFirstThread(t testing.TB, env ...string) *os.Process {
	t.Helper()
	child := &exec.Cmd{Path: "/proc/self/exe", Args: []string{childName}, Env: env}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = child.Process.Kill() // The test may have killed it.
		_ = child.Wait()         // reports the kill
	})
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		stat, err := procstat.Read(child.Process.Pid)
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("the child's first thread did not exit: %+v, %v", stat, err)
		}
		if stat.Exited() {
			return child.Process
		}
	}
}
