package supervisors

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/cgroup"
)

// Kill is Signal with KILL.
func Kill(dir string) (killed int, err error) { return Signal(dir, unix.SIGKILL) }

// Signal signals the supervisors of a step's directory (with CONT those that are stopped), and returns how many it reached.
func Signal(dir string, sig unix.Signal) (signalled int, err error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return 0, fmt.Errorf("look for a supervisor: %w", err)
	}
	for _, e := range entries {
		pid, notPID := strconv.Atoi(e.Name())
		if notPID != nil || !supervises(pid, dir) {
			continue
		}
		// The descriptor holds on to this very process: the number may be another's by the time of the signal.
		fd, openErr := unix.PidfdOpen(pid, 0)
		if openErr != nil {
			continue // it has ended
		}
		// A task whose exec takes long looks like its supervisor, which traces it: any signal but KILL would stop both for good.
		if p, _ := cgroup.Look(pid); supervises(pid, dir) && (sig == unix.SIGKILL || p.State == "T") {
			if sendErr := unix.PidfdSendSignal(fd, sig, nil, 0); sendErr == nil {
				signalled++
			} else if !errors.Is(sendErr, unix.ESRCH) {
				err = errors.Join(err, fmt.Errorf("signal the supervisor %d: %w", pid, sendErr))
			}
		}
		err = errors.Join(err, unix.Close(fd))
	}
	return signalled, err
}

// supervises reports whether a process was started as "…/muster-supervisor DIR".
func supervises(pid int, dir string) bool {
	cmdline, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
	if err != nil {
		return false
	}
	args := bytes.Split(bytes.TrimRight(cmdline, "\x00"), []byte{0}) // one that was started ahead has room behind it
	return len(args) >= 2 && string(args[len(args)-1]) == dir
}
