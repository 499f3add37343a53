package personal

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/ops/host/fspath"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// probeStartTimeout bounds the test of the GPU probe. A slower one is left to the agent.
const probeStartTimeout = 10 * time.Second

// memoryRequest is the allocation's, in MiB. At most one field is set, and none if the job may use all.
type memoryRequest struct{ PerNode, PerCPU, PerGPU uint64 }

func readNumber(variable string) uint64 {
	number, _ := strconv.ParseUint(os.Getenv(variable), 10, 64)
	return number
}

func readMemoryRequest() memoryRequest {
	return memoryRequest{readNumber("SLURM_MEM_PER_NODE"), readNumber("SLURM_MEM_PER_CPU"), readNumber("SLURM_MEM_PER_GPU")}
}

// asDefault returns the option that gives a script without a memory request the allocation's, if every node has that much.
func (m memoryRequest) asDefault(asked *option.Set, nodes []*apiv1.Node) []string {
	isTooSmall := func(n *apiv1.Node) bool { return n.Spec.MemoryMb < cmp.Or(m.PerNode, m.PerCPU*uint64(n.Spec.Cpus)) }
	switch {
	case asked.Has("mem"), asked.Has("mem-per-cpu"), asked.Has("mem-per-gpu"), slices.ContainsFunc(nodes, isTooSmall):
	case m.PerNode > 0:
		return []string{fmt.Sprint("--mem=", m.PerNode)}
	case m.PerCPU > 0:
		return []string{fmt.Sprint("--mem-per-cpu=", m.PerCPU)}
	}
	return nil
}

// share is what Slurm has given a member of its machine.
type share struct {
	cpus uint64
	// knowsCPUs allows binding: the member may run on just as many CPUs as it was given, so they are its own.
	knowsCPUs bool
	// memoryMB is 0 for all.
	memoryMB uint64
	gpus     []string
	// gpuProbe is empty unless NVIDIA's or AMD's driver can be asked.
	gpuProbe string
}

func readShare(memory memoryRequest, nodeMB uint64, binDir string) (share, error) {
	s := share{cpus: cmp.Or(readNumber("SLURM_CPUS_ON_NODE"), uint64(runtime.NumCPU()))}
	s.knowsCPUs = s.cpus == uint64(runtime.NumCPU())
	for _, variable := range gpuVariables {
		if list := os.Getenv(variable); s.gpus == nil && list != "" && list != "NoDevFiles" && os.Getenv("SLURM_STEP_GPUS") != "" {
			s.gpus = strings.Split(list, ",")
		}
	}
	s.gpuProbe = os.Getenv("MUSTER_GPU_PROBE")
	hasAMDDriver := findGPUVendor() == "amd" && fspath.Exists("/sys/class/kfd/kfd")
	if hasDriver := hasAMDDriver || fspath.Exists("/proc/driver/nvidia"); hasDriver && s.gpuProbe == "" {
		s.gpuProbe = binDir + "/muster-gpu"
	}
	if err := s.tryProbe(); err != nil {
		say("node %s uses Slurm's list of GPUs and does not monitor their health, because %v", os.Getenv("SLURMD_NODENAME"), err)
		s.gpuProbe = ""
	}
	var machine syscall.Sysinfo_t
	err := syscall.Sysinfo(&machine)
	s.memoryMB = min(machine.Totalram*uint64(machine.Unit)>>20, cmp.Or(memory.PerNode, memory.PerCPU*s.cpus, memory.PerGPU*uint64(len(s.gpus)), nodeMB))
	return s, err
}

// tryProbe finds a probe that cannot start. It asks the mock library and not the driver, whose failure must keep jobs
// off the node.
func (s share) tryProbe() error {
	words := strings.Fields(s.gpuProbe)
	if s.gpus == nil || len(words) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeStartTimeout)
	defer cancel()
	probe := exec.CommandContext(ctx, words[0], "inventory", "--mock", "dgxh100")
	probe.Path, probe.WaitDelay = words[0], time.Second // The agent does not search PATH either.
	output, err := probe.CombinedOutput()
	lacksNVML := strings.Contains(string(output), nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_NOT_BUILT.String())
	if lacksNVML && findGPUVendor() != "amd" {
		return fmt.Errorf("%s was built without a C compiler", words[0])
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s cannot start: %w: %.300s", words[0], err, strings.TrimSpace(string(output)))
	}
	return nil
}

// findGPUVendor returns a type for GPUs that are not NVIDIA's, by which the agent chooses the variable that lists them.
// Unless gres.conf names the vendor, Slurm sets the variables of all.
func findGPUVendor() string {
	lacksCUDA := os.Getenv("CUDA_VISIBLE_DEVICES") == ""
	switch {
	case fspath.Exists("/proc/driver/nvidia"):
		return ""
	case os.Getenv("ROCR_VISIBLE_DEVICES") != "" && (lacksCUDA || fspath.Exists("/dev/kfd")):
		return "amd"
	case os.Getenv("ZE_AFFINITY_MASK") != "" && lacksCUDA:
		return "intel"
	}
	return ""
}

// agentFlags make an agent offer just the share. Slurm's cgroup, if there is one, confines all jobs together.
func (s share) agentFlags() []string {
	flags := []string{"--cgroups=off"}
	if !s.knowsCPUs {
		flags = append(flags, fmt.Sprintf("--cpus=%d", s.cpus))
	}
	if s.memoryMB > 0 {
		flags = append(flags, fmt.Sprintf("--real-memory=%dM", s.memoryMB))
	}
	switch {
	case s.gpus == nil:
		return append(flags, "--gpu-probe=none")
	case s.gpuProbe == "":
		flags = append(flags, fmt.Sprintf("--gpus=%d", len(s.gpus)), "--gpu-type="+findGPUVendor())
	default:
		// A Slurm site may run nvidia-imex only for some jobs, and checks its daemons itself.
		flags = append(flags, "--gpu-probe="+s.gpuProbe, "--gpu-daemons=none")
	}
	return append(flags, "--only-gpus="+strings.Join(s.gpus, ","))
}
