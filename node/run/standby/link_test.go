package standby

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// linkWithSlowWatchdog returns a Link that has started a watchdog which never takes its lock.
func linkWithSlowWatchdog(t *testing.T) *Link {
	t.Helper()
	board, err := newBoard()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	program := filepath.Join(dir, ProgramName)
	if err := os.WriteFile(program, []byte("#!/bin/sh\nexec sleep 300\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	l := &Link{Board: board, dir: dir, supervisor: program, log: slog.New(slog.DiscardHandler)}
	t.Cleanup(func() { _ = l.Close() })
	if heartbeatAfter(t, l, 0) == 0 {
		t.Fatal("no watchdog was started")
	}
	return l
}

// heartbeatAfter sends a busy node's heartbeat as if the given time had passed, and returns the watchdog's process id.
func heartbeatAfter(t *testing.T, l *Link, passed time.Duration) int {
	if passed > 0 {
		l.notBefore = l.notBefore.Add(-passed)
	}
	before := l.watchdog
	l.Heartbeat(true, Timing{Silence: time.Second, Patience: time.Second})
	pid := l.watchdog
	if pid != before {
		t.Cleanup(func() {
			if canRun(pid) {
				_ = unix.Kill(pid, unix.SIGKILL)
			}
		})
	}
	return pid
}

func TestWatchdogThatStartsSlowlyIsGivenTime(t *testing.T) {
	l := linkWithSlowWatchdog(t)
	first := l.watchdog
	if heartbeatAfter(t, l, restartPause) != first {
		t.Fatal("a second watchdog was started while the first was still starting")
	}
	if heartbeatAfter(t, l, slowStartLimit) == first {
		t.Fatal("a watchdog that never came up was not replaced")
	}
}

func TestWatchdogThatDiesWhileStartingIsReplaced(t *testing.T) {
	l := linkWithSlowWatchdog(t)
	first := l.watchdog
	l.killWatchdog(first)
	for canRun(first) {
		time.Sleep(handoverPoll)
	}
	if heartbeatAfter(t, l, restartPause) == first {
		t.Fatal("the watchdog was not replaced")
	}
}
