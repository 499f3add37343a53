package hardware

import (
	"fmt"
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

// TmpDiskMB returns the size in MiB of the file system that has a directory.
func TmpDiskMB(dir string) (uint64, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, fmt.Errorf("measure the temporary disk space in %s: %w", dir, err)
	}
	return fs.Blocks * uint64(fs.Frsize) >> 20, nil
}

// SampleLoad returns the host's load and free memory, or nil. Every Sync can afford it: it reads no file.
func SampleLoad() *apiv1.NodeLoad {
	const fiveMinutes = 1 // the average that Slurm shows
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return nil
	}
	return &apiv1.NodeLoad{
		LoadHundredths: uint32((uint64(info.Loads[fiveMinutes]) * 100) >> unix.SI_LOAD_SHIFT),
		FreeMemoryMb:   (uint64(info.Freeram) * uint64(info.Unit)) >> 20,
		AgentUid:       uint32(unix.Geteuid()),
	}
}
