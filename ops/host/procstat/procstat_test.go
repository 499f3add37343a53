package procstat

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// numberedLine returns a stat line in which every numeric field after the state holds its own field number.
func numberedLine(name string, lastField int) string {
	line := fmt.Sprintf("1 (%s) S", name)
	for field := 4; field <= lastField; field++ {
		line += fmt.Sprintf(" %d", field)
	}
	return line + "\n"
}

func TestFieldsAreFoundWhateverTheNameContains(t *testing.T) {
	for _, name := range []string{"sleep", "", "a b", "x) Z 9 (", "((", "))", "two\nlines"} {
		want := Stat{
			PID: 1, Name: name, State: 'S', Parent: 4, MinorFaults: 10, ChildMinorFaults: 11, MajorFaults: 12,
			UserTicks: 14, SystemTicks: 15, ChildUserTicks: 16, ChildSystemTicks: 17,
			ThreadCount: 20, StartTicks: 22, VirtualBytes: 23, ResidentPages: 24, EnvironmentStart: 50,
		}
		if got, err := parse(numberedLine(name, 52)); err != nil || got != want {
			t.Errorf("name %q: got %+v, %v", name, got, err)
		}
	}
}

func TestTheEnvironmentAddressIsOptional(t *testing.T) {
	for _, lastField := range []int{24, 49} {
		got, err := parse(numberedLine("old", lastField))
		if err != nil || got.EnvironmentStart != 0 || got.ResidentPages != 24 {
			t.Errorf("%d fields: got %+v, %v", lastField, got, err)
		}
	}
}

func TestMalformedLinesAreErrors(t *testing.T) {
	whole := numberedLine("a", 52)
	for _, line := range []string{"", "1 (a", "1 (a)", numberedLine("a", 23), "x" + whole, strings.Replace(whole, " 22 ", " x ", 1)} {
		if got, err := parse(line); err == nil {
			t.Errorf("%q: got %+v", line, got)
		}
	}
}

func TestAProcessIsFollowedFromStartToReaping(t *testing.T) {
	child := exec.Command("sleep", "600")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer child.Process.Kill()
	pid := child.Process.Pid
	signalAndRead := func(signal unix.Signal, event int) Stat {
		t.Helper()
		if err := child.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		var err error = unix.EINTR
		for err == unix.EINTR {
			err = unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), event|unix.WNOWAIT, nil)
		}
		stat, readErr := Read(pid)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		return stat
	}

	stopped := signalAndRead(unix.SIGSTOP, unix.WSTOPPED)
	if !stopped.Stopped() || !IsAlive(pid) || stopped.Parent != os.Getpid() {
		t.Errorf("stopped: %+v", stopped)
	}
	isChild := func(s Stat) bool { return s.PID == pid && s.StartTicks == stopped.StartTicks }
	if all, err := All(); err != nil || !slices.ContainsFunc(all, isChild) {
		t.Errorf("All lacks the child: %v", err)
	}
	if threads, err := Threads(pid); err != nil || len(threads) != 1 || !isChild(threads[0]) {
		t.Errorf("threads: %+v, %v", threads, err)
	}

	if zombie := signalAndRead(unix.SIGKILL, unix.WEXITED); !zombie.Exited() || IsAlive(pid) {
		t.Errorf("killed: %+v", zombie)
	}
	_ = child.Wait() // reports the kill
	if _, err := Read(pid); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reaped: %v", err)
	}
}
