package bench

import (
	"os"
	"runtime/debug"
	"syscall"
)

// peakOf is the most memory that a process which has ended had resident, in MiB.
func peakOf(state *os.ProcessState) float64 {
	if usage, ok := state.SysUsage().(*syscall.Rusage); ok {
		return float64(usage.Maxrss) / 1024
	}
	return 0
}

// forgetPeak is called before a process is started for peakOf: a child begins with the peak of its parent, here that of earlier benchmarks.
func forgetPeak() {
	debug.FreeOSMemory()
	_ = os.WriteFile("/proc/self/clear_refs", []byte("5"), 0) // If it fails the figure is too high, never too low.
}
