package sysmon

import (
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// slack removes nine in ten wake-ups, and stays below the resolution of Go's timers.
const slack = 500 * time.Microsecond

// originalSlack is the main thread's, in nanoseconds: package variables are initialised there.
var originalSlack, _ = unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)

// Relax raises the timer slack of the monitor thread, and reports whether it could: the kernel requires CAP_SYS_NICE.
func Relax() bool {
	dir, err := os.Open("/proc/self/task")
	if err != nil {
		return false
	}
	defer dir.Close()
	// The kernel lists threads in the order of their creation, and the monitor is the first that the runtime creates.
	threads, _ := dir.Readdirnames(2)
	if len(threads) < 2 {
		return false
	}
	return os.WriteFile("/proc/"+threads[1]+"/timerslack_ns", strconv.AppendInt(nil, slack.Nanoseconds(), 10), 0) == nil
}

// StartUnaffected calls start on a thread with the process's original timer slack. Threads that the monitor creates inherit its
// slack, and so would a child process of such a thread, down to a user's tasks.
func StartUnaffected(start func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if originalSlack > 0 {
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(originalSlack), 0, 0, 0) // A thread may always set its own.
	}
	return start()
}
