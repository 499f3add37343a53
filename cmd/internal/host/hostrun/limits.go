package hostrun

import (
	"fmt"
	"io/fs"
	"math"
	"path"
	"runtime"
	"strconv"
	"strings"
)

// Environment variables with a container's limits, as the downward API of Kubernetes gives them.
const (
	// cpuLimitVariable is in thousandths of a CPU.
	cpuLimitVariable = "MUSTER_CPU_LIMIT"
	// memoryLimitVariable is in MiB.
	memoryLimitVariable = "MUSTER_MEMORY_LIMIT"
)

// memoryReserveMB of the limit are kept for the agent and its supervisors.
const memoryReserveMB = 256

const (
	cgroupRoot = "sys/fs/cgroup"
	// unlimitedBytes is below the number with which cgroup v1 says that there is no limit.
	unlimitedBytes = math.MaxInt64 / 2
)

// limits are a container's; 0 means none.
type limits struct{ milliCPUs, memoryMB uint64 }

// offeredCPUs rounds down, so that jobs are not throttled.
func (l limits) offeredCPUs() int {
	if l.milliCPUs == 0 {
		return runtime.NumCPU()
	}
	return int(max(1, l.milliCPUs/1000))
}

// readLimits prefers the environment to the cgroup. A container sees its own cgroup at the top of each hierarchy.
func readLimits(getenv func(string) string, root fs.FS) (limits, error) {
	found := limits{milliCPUs: readCPUQuota(root), memoryMB: readMemoryLimit(root)}
	for name, limit := range map[string]*uint64{cpuLimitVariable: &found.milliCPUs, memoryLimitVariable: &found.memoryMB} {
		text := getenv(name)
		if text == "" {
			continue
		}
		value, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return limits{}, fmt.Errorf("$%s is %q: give a number, in thousandths for CPUs and in MiB for memory", name, text)
		}
		*limit = value
	}
	return found, nil
}

func readCPUQuota(root fs.FS) (milliCPUs uint64) {
	quota, period := readCgroupNumber(root, "cpu.max", 0), readCgroupNumber(root, "cpu.max", 1)
	if period == 0 {
		quota, period = readCgroupNumber(root, "cpu/cpu.cfs_quota_us", 0), readCgroupNumber(root, "cpu/cpu.cfs_period_us", 0)
	}
	if period == 0 {
		return 0
	}
	return quota * 1000 / period
}

func readMemoryLimit(root fs.FS) (memoryMB uint64) {
	bytes := max(readCgroupNumber(root, "memory.max", 0), readCgroupNumber(root, "memory/memory.limit_in_bytes", 0))
	if bytes > unlimitedBytes {
		return 0
	}
	return bytes >> 20
}

// readCgroupNumber returns a field of a file; 0 if the file is missing, and for "max" and -1, which mean no limit.
func readCgroupNumber(root fs.FS, name string, field int) uint64 {
	text, _ := fs.ReadFile(root, path.Join(cgroupRoot, name))
	fields := strings.Fields(string(text))
	if field >= len(fields) {
		return 0
	}
	number, _ := strconv.ParseUint(fields[field], 10, 64)
	return number
}
