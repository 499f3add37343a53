package node

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/binding"
	"github.com/muster-hpc/muster/node/internal/confine"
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
	sockets, cores, threads := binding.TopologyOf(spec, true).Parts()
	spec.Sockets, spec.CoresPerSocket, spec.ThreadsPerCore, spec.ThreadStride = uint32(sockets), uint32(cores), uint32(threads.Threads), uint32(threads.Stride)
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err == nil {
		spec.BootTime = timestamppb.New(time.Now().Add(-time.Duration(info.Uptime) * time.Second).Truncate(time.Second))
	}
	return spec, nil
}

// OfferCores makes each core one CPU of a detected specification.
func OfferCores(spec *apiv1.NodeSpec) error {
	cores, err := confine.CountCores()
	if err != nil {
		return err
	}
	spec.Cpus = uint32(cores)
	spec.CoresPerSocket, spec.ThreadsPerCore, spec.ThreadStride = spec.Cpus/spec.Sockets, 1, 0
	return nil
}
