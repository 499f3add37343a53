package sysmon

import (
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestChildDoesNotInheritTheSlackOfItsThread(t *testing.T) {
	runtime.LockOSThread() // The thread ends with the test.
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack), 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	var out []byte
	err := StartUnaffected(func() (err error) {
		out, err = exec.Command("cat", "/proc/self/timerslack_ns").Output()
		return err
	})
	if got := strings.TrimSpace(string(out)); err != nil || got != strconv.Itoa(originalSlack) {
		t.Errorf("the child's slack is %s ns, want %d; error %v", got, originalSlack, err)
	}
}

func TestRelaxLeavesTheMainThreadAlone(t *testing.T) {
	if !Relax() {
		t.Skip("needs CAP_SYS_NICE")
	}
	out, err := os.ReadFile("/proc/self/timerslack_ns")
	if got := strings.TrimSpace(string(out)); err != nil || got != strconv.Itoa(originalSlack) {
		t.Errorf("the main thread's slack is %s ns, want %d; error %v", got, originalSlack, err)
	}
}
