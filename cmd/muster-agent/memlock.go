package main

import (
	"fmt"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// raiseMemlock lifts the limit on locked memory as far as this process may. Tasks inherit it, and RDMA needs it to register
// buffers. hostLimitations reports a limit that stays low.
func raiseMemlock() {
	unlimited := unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY}
	if unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unlimited) == nil {
		return
	}
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit) == nil {
		limit.Cur = limit.Max
		_ = unix.Setrlimit(unix.RLIMIT_MEMLOCK, &limit) // always allowed
	}
}

// hostLimitations describes what jobs lack because of the way in which the agent was started.
func (d *declared) hostLimitations(spec *apiv1.NodeSpec) []string {
	var limitations []string
	if _, err := openJobsUnit(); err != nil {
		limitations = append(limitations, err.Error())
	}
	// Declared CPUs alone do not make a node a simulated one: every pod has them.
	isSimulated := d.Memory != ""
	if isSimulated {
		return limitations
	}
	if limitation := findSpinLimitation(); limitation != "" {
		limitations = append(limitations, limitation)
	}
	var memlock unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_MEMLOCK, &memlock) == nil && memlock.Cur>>20 < spec.GetMemoryMb() {
		limitations = append(limitations, fmt.Sprintf("tasks can lock only %d KiB of memory, so RDMA and NCCL may fail; start the agent "+
			"with LimitMEMLOCK=infinity (systemd) or `ulimit -l unlimited`, or give its pod the capability SYS_RESOURCE", memlock.Cur>>10))
	}
	if limitation := findOpenFilesLimitation(); limitation != "" {
		limitations = append(limitations, limitation)
	}
	return limitations
}
