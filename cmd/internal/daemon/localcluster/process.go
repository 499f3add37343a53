package localcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// ReadyTimeout bounds the start of one process: state is restored, or a first election is held.
	ReadyTimeout = 60 * time.Second
	// pollInterval is the time between two looks at something that cannot be waited for.
	pollInterval = 20 * time.Millisecond
	// killWait bounds how long a killed process may take to disappear; only one in an uninterruptible call takes longer
	// than milliseconds.
	killWait = 10 * time.Second
)

// running reports whether the process with this pid and start time has a thread left.
func running(pid int, start uint64) bool {
	stat, err := procstat.Read(pid)
	return err == nil && stat.StartTicks == start && stat.Alive()
}

// IsRunning reports whether the recorded process still runs.
func (p *Process) IsRunning() bool { return running(p.Pid, p.Start) }

// send signals that very process. It reports false if it does not run any more.
func send(pid int, start uint64, signal syscall.Signal) (bool, error) {
	if !running(pid, start) {
		return false, nil
	}
	handle, err := os.FindProcess(pid) // a pidfd: the pid cannot change hands from here on
	if err != nil {
		return false, fmt.Errorf("find process %d: %w", pid, err)
	}
	defer func() { _ = handle.Release() }()
	if !running(pid, start) {
		return false, nil
	}
	err = handle.Signal(signal)
	if errors.Is(err, os.ErrProcessDone) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("send %v to process %d: %w", signal, pid, err)
	}
	return true, nil
}

// awaitEnd waits until that very process does not run any more, and reaps it if it is a child of this program.
func awaitEnd(pid int, start uint64, limit time.Duration) error {
	for deadline := time.Now().Add(limit); running(pid, start); time.Sleep(pollInterval / 4) {
		if time.Now().After(deadline) {
			return fmt.Errorf("process %d is still running %v after it was signalled to stop", pid, limit)
		}
	}
	if pid > 0 {
		var status unix.WaitStatus
		_, _ = unix.Wait4(pid, &status, unix.WNOHANG, nil) // ECHILD: somebody else's
	}
	return nil
}

// awaitStop waits until every thread of a process is stopped: SIGSTOP reaches them one by one.
func awaitStop(pid int, start uint64) error {
	for deadline := time.Now().Add(killWait); running(pid, start); time.Sleep(pollInterval / 20) {
		threads, _ := procstat.Threads(pid) // none if the process has just ended
		stillRuns := func(thread procstat.Stat) bool { return !thread.Stopped() && !thread.Exited() }
		if len(threads) > 0 && !slices.ContainsFunc(threads, stillRuns) {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("process %d is not stopped %v after SIGSTOP", pid, killWait)
		}
	}
	return fmt.Errorf("process %d ended", pid)
}

// machineBoot returns the kernel's boot id: recorded pids mean nothing after a reboot.
func machineBoot() (string, error) {
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("read the machine's boot id: %w", err)
	}
	return strings.TrimSpace(string(text)), nil
}

// launch starts a program in a session of its own, with its output appended to a file, and returns where in that file
// its output begins. The program outlives this one.
func launch(program string, args []string, logPath, dir string, environment ...string) (pid int, start uint64, offset int64, err error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return 0, 0, 0, fmt.Errorf("open the log: %w", err)
	}
	defer log.Close()
	offset, err = log.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, 0, 0, fmt.Errorf("open the log: %w", err)
	}
	command := exec.Command(program, args...)
	command.Stdout, command.Stderr = log, log
	command.Dir = dir
	command.Env = append(cleanEnvironment(os.Environ()), environment...)
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := command.Start(); err != nil {
		return 0, 0, 0, fmt.Errorf("start %s: %w (build it with `make build`)", program, err)
	}
	pid = command.Process.Pid
	s, err := procstat.Read(pid)
	if err != nil {
		_ = command.Process.Kill()
		return 0, 0, 0, fmt.Errorf("inspect process %d, which was just started: %w", pid, err)
	}
	return pid, s.StartTicks, offset, command.Process.Release()
}

// cleanEnvironment leaves out what belongs to the caller's job or cluster: a cluster started from within a job must not
// look like a part of it. How its processes log, and which GPU probe, container runtime and source of exit statuses
// its nodes use, is the caller's business.
func cleanEnvironment(environment []string) []string {
	return slices.DeleteFunc(slices.Clone(environment), func(entry string) bool {
		callers := strings.HasPrefix(entry, "MUSTER_LOG_") || strings.HasPrefix(entry, "MUSTER_GPU_PROBE=") ||
			strings.HasPrefix(entry, "MUSTER_CONTAINER_RUNTIME=") || strings.HasPrefix(entry, "MUSTER_EXIT_SOURCE=")
		return !callers && (strings.HasPrefix(entry, "SLURM_") || strings.HasPrefix(entry, "MUSTER_"))
	})
}

// awaitReady waits for the line "ready …" in the log behind offset, one for each node of an agent process. If the
// process ends first, or does not get ready in time, the error has the last lines of its log.
func awaitReady(ctx context.Context, p *Process, logPath string, offset int64) error {
	for {
		alive := running(p.Pid, p.Start)
		text, err := readFrom(logPath, offset)
		if err != nil {
			return fmt.Errorf("read the log of %s: %w", p.Name, err)
		}
		if countReadyLines(text) >= max(len(p.Nodes), 1) {
			return nil
		}
		if !alive {
			return fmt.Errorf("%s exited before it was ready; last lines of %s:\n%s", p.Name, logPath, lastLines(text, 8))
		}
		if !wake.Sleep(ctx, pollInterval) {
			return fmt.Errorf("%s is not ready (%w); last lines of %s:\n%s", p.Name, context.Cause(ctx), logPath, lastLines(text, 8))
		}
	}
}

func countReadyLines(log []byte) int {
	count := 0
	for line := range strings.Lines(string(log)) {
		if strings.HasPrefix(line, "ready ") || line == "ready\n" {
			count++
		}
	}
	return count
}

func readFrom(path string, offset int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if _, err := file.Seek(offset, io.SeekStart); err != nil {
		return nil, err
	}
	return io.ReadAll(file)
}

func lastLines(text []byte, count int) string {
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	lines = lines[max(0, len(lines)-count):]
	return "    " + strings.Join(lines, "\n    ")
}
