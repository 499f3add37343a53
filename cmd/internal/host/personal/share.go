package personal

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

// memoryRequest is the allocation's, in MiB. At most one field is set, and none if the job may use all.
type memoryRequest struct{ PerNode, PerCPU, PerGPU uint64 }

func readNumber(variable string) uint64 {
	number, _ := strconv.ParseUint(os.Getenv(variable), 10, 64)
	return number
}

func readMemoryRequest() memoryRequest {
	return memoryRequest{readNumber("SLURM_MEM_PER_NODE"), readNumber("SLURM_MEM_PER_CPU"), readNumber("SLURM_MEM_PER_GPU")}
}

// share is what Slurm has given a member of its machine.
type share struct {
	cpus uint64
	// hasAllCPUs allows binding, for which the agent numbers CPUs as the machine does.
	hasAllCPUs bool
	// memoryMB is 0 for all.
	memoryMB uint64
	gpus     []string
	// gpuProbe is empty unless NVIDIA's driver can be asked.
	gpuProbe string
}

func readShare(memory memoryRequest, nodeMB uint64, binDir string) (share, error) {
	s := share{cpus: cmp.Or(readNumber("SLURM_CPUS_ON_NODE"), uint64(runtime.NumCPU()))}
	online, _ := os.ReadFile("/sys/devices/system/cpu/online")
	s.hasAllCPUs = s.cpus == uint64(runtime.NumCPU()) && string(online) == fmt.Sprintf("0-%d\n", s.cpus-1)
	for _, variable := range gpuVariables {
		if list := os.Getenv(variable); s.gpus == nil && list != "" && list != "NoDevFiles" && os.Getenv("SLURM_STEP_GPUS") != "" {
			s.gpus = strings.Split(list, ",")
		}
	}
	s.gpuProbe = os.Getenv("MUSTER_GPU_PROBE")
	if _, err := os.Stat("/proc/driver/nvidia"); err == nil && s.gpuProbe == "" {
		s.gpuProbe = binDir + "/muster-gpu"
	}
	var machine syscall.Sysinfo_t
	err := syscall.Sysinfo(&machine)
	s.memoryMB = min(machine.Totalram*uint64(machine.Unit)>>20, cmp.Or(memory.PerNode, memory.PerCPU*s.cpus, memory.PerGPU*uint64(len(s.gpus)), nodeMB))
	return s, err
}

// agentFlags make an agent offer just the share. Slurm's cgroup, if there is one, confines all jobs together.
func (s share) agentFlags() []string {
	flags := []string{"--cgroups=off"}
	if !s.hasAllCPUs {
		flags = append(flags, fmt.Sprintf("--cpus=%d", s.cpus))
	}
	if s.memoryMB > 0 {
		flags = append(flags, fmt.Sprintf("--real-memory=%dM", s.memoryMB))
	}
	switch {
	case s.gpus == nil:
		return append(flags, "--gpu-probe=none")
	case s.gpuProbe == "":
		flags = append(flags, fmt.Sprintf("--gpus=%d", len(s.gpus)))
	default:
		flags = append(flags, "--gpu-probe="+s.gpuProbe)
	}
	return append(flags, "--only-gpus="+strings.Join(s.gpus, ","))
}
