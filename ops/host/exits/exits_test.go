package exits

import (
	"bufio"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// startBehindPipe returns a process whose parent exits with 0, however it ends. It exits with 7 at SIGUSR1.
func startBehindPipe(t *testing.T) (pid int, parent *exec.Cmd) {
	parent = exec.CommandContext(t.Context(), "sh", "-c", `sh -c 'trap "exit 7" USR1; echo $$; while sleep 0.02; do :; done' | cat`)
	output, err := parent.StdoutPipe()
	if err != nil || parent.Start() != nil {
		t.Fatal("cannot start a shell:", err)
	}
	line, _ := bufio.NewReader(output).ReadString('\n')
	if pid, err = strconv.Atoi(strings.TrimSpace(line)); err != nil {
		t.Fatal(err)
	}
	return pid, parent
}

func TestAnExitIsSeenBehindAPipe(t *testing.T) {
	for _, name := range []string{byPidfd, byConnector, "none"} {
		s := chooseSource(name)
		if s.name != name && name != "none" {
			t.Logf("this kernel does not offer the source %s here", name)
			continue
		}
		for signal, want := range map[unix.Signal]unix.WaitStatus{unix.SIGKILL: 9, unix.SIGUSR1: 7 << 8} {
			pid, parent := startBehindPipe(t)
			p := s.follow(pid)
			if _, isKnown := p.Status(); isKnown {
				t.Errorf("%s: a running process has a status", name)
			}
			if err := unix.Kill(pid, signal); err != nil || p.pidfd != nil && !p.Await() || parent.Wait() != nil {
				t.Fatalf("%s: the process has not ended, or its shell has failed: %v", name, err)
			}
			status, isKnown := p.Status()
			for deadline := time.Now().Add(10 * time.Second); s.connector != nil && !isKnown && time.Now().Before(deadline); {
				time.Sleep(time.Millisecond)
				status, isKnown = p.Status()
			}
			if isKnown != (name != "none") || isKnown && status != want {
				t.Errorf("%s: after %v the status is %#x, known %v; want %#x", name, signal, status, isKnown, want)
			}
			p.Close()
		}
	}
}
