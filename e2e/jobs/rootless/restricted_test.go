//go:build integration

package rootless

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// restrictThread imitates Ubuntu 24.04 for the children of this thread: the sysctl reads 1, and mount(2) is denied.
func restrictThread() error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", "/proc/sys/kernel", "tmpfs", 0, ""); err != nil {
		return err
	}
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_MOUNT, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EACCES)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(program))); errno != 0 {
		return errno
	}
	return os.WriteFile("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", []byte("1\n"), 0o644)
}

func TestAgentOffersContainersOnlyIfAUserCanMount(t *testing.T) {
	onlyUnder(t, "runc", "crun")
	newNode(t)
	ask := func() string {
		output, err := exec.Command(filepath.Join(programs, "muster-agent"), "containers", "--container-runtime", os.Getenv("MUSTER_TEST_RUNTIME"),
			"--dir", t.TempDir(), "--name", "n1", "--listen", "127.0.0.1:0", "--controllers", "127.0.0.1:1").Output()
		must(t, err)
		return string(output)
	}
	if answer := ask(); !strings.HasPrefix(answer, "containers run with") {
		t.Errorf("on an open node the agent says %q", answer)
	}

	runtime.LockOSThread() // The thread ends with the test.
	must(t, restrictThread())
	answer := ask()
	for _, want := range []string{"takes no container jobs", "kernel.apparmor_restrict_unprivileged_userns", "\nremedy: ", "apparmor_parser -r"} {
		if !strings.Contains(answer, want) {
			t.Errorf("on a restricted node the agent says %q, without %q", answer, want)
		}
	}
}

func TestCheckDoesNotUseTheRightsOfRoot(t *testing.T) {
	n := newNode(t)
	program := filepath.Join(n.dir, "only-for-root")
	must(t, errors.Join(copyProgram(filepath.Join(programs, "muster-container"), program), os.Chmod(program, 0o700)))
	if output, err := exec.Command(program, "check").CombinedOutput(); err == nil || !strings.Contains(string(output), "permission denied") {
		t.Errorf("a program that only root can execute passes: %v %s", err, output)
	}
}
