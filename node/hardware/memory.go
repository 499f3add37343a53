package hardware

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// The memory reserve is for the kernel, the agent and the supervisors. Its cap keeps round requests (500G of 503G) possible. A row of
// docs/limits.md.
const (
	reservePercent = 2
	maxReserveMB   = 2048
)

// reserveFile in the agent's directory names the last boot on which the node kept a memory reserve.
const reserveFile = "memory-reserve"

// MemoryReserveMB returns how much of hostMB is not offered to jobs. dir and bootID are as in node.Config; call it before node.Open.
//
// A node on which an agent without reserve has run since the boot keeps none until the next boot: jobs may hold all its memory.
func MemoryReserveMB(dir, bootID string, hostMB uint64) uint64 {
	if bootID == "" {
		bootID, _ = run.BootID() // node.Open reports the error.
	}
	marker := filepath.Join(dir, reserveFile)
	if !namesBoot(marker, bootID) {
		if namesBoot(filepath.Join(dir, "instance"), bootID) {
			return 0
		}
		// If this fails, a restart on this boot offers the reserve to jobs, which overcommits nothing.
		_ = atomicfile.Write(marker, []byte(bootID+"\n"), 0o600)
	}
	return min(hostMB*reservePercent/100, maxReserveMB)
}

// namesBoot reports whether the first word of a file is the boot id.
func namesBoot(path, bootID string) bool {
	data, _ := os.ReadFile(path) // A missing file names no boot.
	words := strings.Fields(string(data))
	return len(words) > 0 && words[0] == bootID
}

// TotalMemoryMB returns all memory that the kernel manages, that of coherent GPUs included.
func TotalMemoryMB() (uint64, error) { return memTotalMB("/proc/meminfo") }

// hostMemoryMB returns the memory of the NUMA nodes that have CPUs. The memory of coherent GPUs (GH200, GB200) is part of MemTotal,
// in NUMA nodes without CPUs. A machine that does not describe its NUMA nodes has MemTotal.
func hostMemoryMB(proc, sys string) (uint64, error) {
	total, err := memTotalMB(filepath.Join(proc, "meminfo"))
	if err != nil {
		return 0, err
	}
	nodes, _ := filepath.Glob(filepath.Join(sys, "devices/system/node/node[0-9]*")) // The pattern is valid.
	var withCPUs, withoutCPUs uint64
	for _, dir := range nodes {
		cpus, errCPUs := os.ReadFile(filepath.Join(dir, "cpulist"))
		mb, errMemory := memTotalMB(filepath.Join(dir, "meminfo"))
		switch {
		case errCPUs != nil, errMemory != nil:
			return total, nil
		case strings.TrimSpace(string(cpus)) == "":
			withoutCPUs += mb
		default:
			withCPUs += mb
		}
	}
	if withoutCPUs == 0 || withCPUs == 0 {
		return total, nil
	}
	return min(total, withCPUs), nil // A container's MemTotal may be less than sysfs says.
}

// memTotalMB reads the line "MemTotal: N kB" of /proc/meminfo, or "Node 0 MemTotal: N kB" of a NUMA node's meminfo.
func memTotalMB(path string) (uint64, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0, fmt.Errorf("read how much memory the machine has: %w", err)
	}
	words := strings.Fields(string(data))
	label := slices.Index(words, "MemTotal:")
	if label < 0 || label+1 == len(words) {
		return 0, fmt.Errorf("read how much memory the machine has: %s has no line MemTotal", path)
	}
	kib, err := strconv.ParseUint(words[label+1], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read how much memory the machine has: %w", err)
	}
	return kib / 1024, nil
}
