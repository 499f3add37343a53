package record

import (
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// StepDevices are the CPUs, GPUs and other devices that a step has of its own.
func StepDevices(step *apiv1.Step) (cpus int, tres string) {
	memory, gpus, others := uint64(0), 0, map[string]int{}
	nodes := map[uint32]bool{}
	for _, g := range step.GetPlacement().GetGroups() {
		n := len(g.GetNodes())
		cpus += n * notation.Mask(g.GetCpuMask()).Count()
		gpus += n * notation.Mask(g.GetGpuMask()).Count()
		memory += uint64(n) * g.GetMemoryMb()
		for _, share := range g.GetGres() {
			others[share.GetName()] += n * notation.Mask(share.GetMask()).Count()
		}
		for _, number := range g.GetNodes() {
			nodes[number] = true
		}
	}
	if cpus == 0 {
		return 0, "(null)"
	}
	tres = fmt.Sprintf("cpu=%d", cpus)
	if memory > 0 {
		tres += ",mem=" + value.Size(memory)
	}
	tres += fmt.Sprintf(",node=%d%s", len(nodes), GPUTres(uint32(gpus)))
	for _, name := range slices.Sorted(maps.Keys(others)) {
		tres += fmt.Sprintf(",gres/%s=%d", name, others[name])
	}
	return cpus, tres
}

// GPUTres is a number of GPUs to be appended to other resources; empty for none.
func GPUTres(n uint32) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(",gres/gpu=%d", n)
}
