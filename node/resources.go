package node

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/bind"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Detect returns what the machine has: CPUs, sockets, host memory, operating system and boot time. Names, addresses,
// accelerators and the memory reserve (MemoryReserveMB) are left to the caller.
func Detect() (*apiv1.NodeSpec, error) {
	spec := &apiv1.NodeSpec{Architecture: runtime.GOARCH, OperatingSystem: runtime.GOOS}
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		spec.Architecture = unix.ByteSliceToString(u.Machine[:])
		spec.OperatingSystem = unix.ByteSliceToString(u.Sysname[:]) + " " + unix.ByteSliceToString(u.Release[:])
	}
	memory, err := hostMemoryMB("/proc", "/sys")
	if err != nil {
		return nil, err
	}
	spec.MemoryMb = memory
	spec.Cpus = uint32(runtime.NumCPU())
	sockets, cores, threads := topologyOf(spec, true).Parts()
	spec.Sockets, spec.CoresPerSocket, spec.ThreadsPerCore, spec.ThreadStride = uint32(sockets), uint32(cores), uint32(threads.Threads), uint32(threads.Stride)
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err == nil {
		spec.BootTime = timestamppb.New(time.Now().Add(-time.Duration(info.Uptime) * time.Second).Truncate(time.Second))
	}
	return spec, nil
}

// topologyOf is where the CPUs of a node are: as the machine says if they are its own, otherwise as the declaration has them.
func topologyOf(spec *apiv1.NodeSpec, detected bool) bind.Topology {
	if detected {
		if t, err := places("/sys/devices/system/cpu", spec.GetCpus()); err == nil {
			return t
		}
	}
	return bind.Regular(spec.GetCpus(), spec.GetSockets(), spec.GetCoresPerSocket(), spec.GetThreadsPerCore())
}

// places reads the socket and core of each CPU below a sysfs folder.
func places(root string, cpus uint32) (bind.Topology, error) {
	t := make(bind.Topology, cpus)
	coreNumbers := make(map[[2]int]int)
	for i := range t {
		var at [2]int
		for k, name := range []string{"physical_package_id", "core_id"} {
			b, err := os.ReadFile(filepath.Join(root, "cpu"+strconv.Itoa(i), "topology", name))
			if err != nil {
				return nil, fmt.Errorf("read where CPU %d is: %w", i, err)
			}
			if at[k], err = strconv.Atoi(strings.TrimSpace(string(b))); err != nil {
				return nil, fmt.Errorf("read where CPU %d is: %w", i, err)
			}
		}
		number, known := coreNumbers[at]
		if !known {
			number = len(coreNumbers)
			coreNumbers[at] = number
		}
		t[i] = bind.Place{Socket: max(at[0], 0), Core: number} // a machine that does not know its sockets says -1
	}
	return t, nil
}
