package supervise

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
)

const (
	// stepsPerCollection keeps the garbage near 1 MiB. The collector is off during steps.
	stepsPerCollection = 12
	// maxPrivateBytes makes a supervisor exit that has grown, for example with the address book of a large MPI step.
	maxPrivateBytes = 10 << 20
	// exitYields is how often goroutines that were told to end get the processor before they count as left over.
	exitYields = 8
)

// Serve is the life of a supervisor of a pool: it waits for a step, runs it, and offers itself for another, because the start of a
// process costs several times as much as the rest of a short step. It returns when the pool releases the process, or when a step
// has left something behind. It must be called from the main goroutine, with the process's arguments as they came.
func Serve(args []string, c Config) error {
	if err := becomeIdle(); err != nil {
		return err
	}
	idle, err := recordIdleState(args[1])
	if err != nil {
		return err
	}
	for steps := 1; ; steps++ {
		c.Handed, err = awaitStep(args[1])
		if c.Handed == nil {
			return err
		}
		if err := Run(c.Handed.Dir, c); err != nil {
			return err
		}
		if err := idle.checkNothingLeft(); err != nil {
			c.Log.Info("the supervisor takes no further step", "reason", err)
			return nil
		}
		if err := idle.restore(args[1]); err != nil {
			return fmt.Errorf("preparing for the next step: %w", err)
		}
		if !run.OfferReuse() {
			return nil
		}
		if steps%stepsPerCollection == 0 {
			runtime.GC()
		}
	}
}

// idleState is the process before its first step.
//
// Invariant: every step finds the process in this state, so nothing of one job reaches the next, whose user may be another.
type idleState struct {
	argument string
	// null takes the place of the step's log.
	null                    *os.File
	descriptors, goroutines int
	oomScore                []byte
	gcPercent               int
	memoryLimit             int64
}

func recordIdleState(argument string) (*idleState, error) {
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	idle := &idleState{
		argument:    strings.Clone(argument),
		null:        null,
		descriptors: countDescriptors(),
		goroutines:  runtime.NumGoroutine(),
		gcPercent:   debug.SetGCPercent(-1),
		memoryLimit: debug.SetMemoryLimit(-1),
	}
	debug.SetGCPercent(idle.gcPercent)
	idle.oomScore, _ = os.ReadFile(scoreFile) // Each step logs a failure to read it.
	return idle, nil
}

// checkNothingLeft names what remains of a step: an unkillable process, a write that hangs in the user's file system, an open file.
// It counts instead of asking each part of the supervisor, so that a part that forgets something cannot pass it to the next job.
func (idle *idleState) checkNothingLeft() error {
	if _, _, _, isChildless, _ := reap(); !isChildless {
		return errors.New("a process of the step is left")
	}
	for yields := 0; runtime.NumGoroutine() > idle.goroutines; yields++ {
		if yields == exitYields {
			return errors.New("a goroutine of the step is left")
		}
		runtime.Gosched()
	}
	if open := countDescriptors(); open < 0 || open != idle.descriptors {
		return fmt.Errorf("%d descriptors are open instead of %d", open, idle.descriptors)
	}
	if size := privateBytes(); size > maxPrivateBytes {
		return fmt.Errorf("the process has grown to %d bytes", size)
	}
	return nil
}

// restore undoes the settings of a step. The umask needs no reset: each step sets it before it creates a file.
func (idle *idleState) restore(argument string) error {
	debug.SetGCPercent(idle.gcPercent)
	debug.SetMemoryLimit(idle.memoryLimit)
	if os.Geteuid() == 0 { // as in protect
		_ = os.WriteFile(scoreFile, idle.oomScore, 0) // If the kernel refuses, unprotect still clears the protection.
	}
	return errors.Join(
		os.Chdir("/"),
		rename(argument, idle.argument),
		unix.Dup3(int(idle.null.Fd()), 1, 0),
		unix.Dup3(int(idle.null.Fd()), 2, 0),
	)
}

// countDescriptors returns the number of open descriptors, or -1 if it is unknown.
func countDescriptors() int {
	const dir = "/proc/self/fd"
	var info unix.Stat_t
	if unix.Stat(dir, &info) == nil && info.Size > 0 { // Linux 6.2 and later
		return int(info.Size)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return -1
	}
	return len(entries)
}

// privateBytes returns the resident memory of the process that no file backs; 0 if it is unknown.
func privateBytes() int {
	data, _ := os.ReadFile("/proc/self/statm")
	var total, resident, shared int
	if _, err := fmt.Sscan(string(data), &total, &resident, &shared); err != nil {
		return 0
	}
	return (resident - shared) * os.Getpagesize()
}
