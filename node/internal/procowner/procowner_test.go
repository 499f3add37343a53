package procowner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRootWithoutTheCapabilityReadsAnotherUsersProcessAndStaysRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	cmd := exec.Command("/bin/sh", "-c", "echo; read line")
	cmd.Env, cmd.Dir = []string{"A=b"}, "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 4321, Gid: 8765}}
	input, _ := cmd.StdinPipe()
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = input.Close(), cmd.Wait() }()
	_, _ = output.Read(make([]byte, 1))

	runtime.LockOSThread() // The thread ends with the test.
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	_ = unix.Capget(&header, &sets[0])
	sets[0].Effective &^= 1<<unix.CAP_SYS_PTRACE | 1<<unix.CAP_SYS_ADMIN
	sets[1].Effective = 0 // CAP_PERFMON would open some files too.
	if err := unix.Capset(&header, &sets[0]); err != nil {
		t.Fatal(err)
	}
	if _, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", cmd.Process.Pid)); err == nil {
		t.Fatal("the capability was not needed")
	}
	if environ, dir := ReadFile(cmd.Process.Pid, "environ"), Readlink(cmd.Process.Pid, "cwd"); environ != "A=b\x00" || dir != "/" {
		t.Errorf("the environment is %q, and the directory %q", environ, dir)
	}
	var made unix.Stat_t
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, nil, 0o600); err != nil || unix.Stat(path, &made) != nil || made.Uid+made.Gid != 0 {
		t.Errorf("afterwards the thread makes files as %d:%d (%v)", made.Uid, made.Gid, err)
	}
}
