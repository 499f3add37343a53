package main

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/proto/nodestatus"
)

// findSpinLimitation returns "" if hang detection may profile the threads of jobs.
func findSpinLimitation() string {
	if os.Geteuid() != 0 && !mayProfileItself() {
		return nodestatus.SpinLimitation + "set kernel.perf_event_paranoid=2"
	}
	// Root's jobs are other users', whose threads it may profile with any of these capabilities.
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	_ = unix.Capget(&header, &sets[0]) // It fails only for a bad pointer.
	effective := uint64(sets[1].Effective)<<32 | uint64(sets[0].Effective)
	mayProfileOthers := effective&(1<<unix.CAP_PERFMON|1<<unix.CAP_SYS_ADMIN|1<<unix.CAP_SYS_PTRACE) != 0
	if os.Geteuid() == 0 && !(mayProfileOthers && mayProfileItself()) {
		return nodestatus.SpinLimitation + "give the agent or its pod the capability PERFMON"
	}
	return ""
}

func mayProfileItself() bool {
	attributes := unix.PerfEventAttr{
		Size: uint32(unsafe.Sizeof(unix.PerfEventAttr{})), Type: unix.PERF_TYPE_SOFTWARE, Config: unix.PERF_COUNT_SW_TASK_CLOCK,
		Bits: unix.PerfBitDisabled | unix.PerfBitExcludeKernel | unix.PerfBitExcludeHv,
	}
	fd, err := unix.PerfEventOpen(&attributes, 0, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
	return err == nil && unix.Close(fd) == nil
}
