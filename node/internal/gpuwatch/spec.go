package gpuwatch

import (
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/gpu"
)

// SpecGPUs returns the GPUs for the specification of a node with the given number of CPUs; nil if the inventory has none.
// Affinities to CPUs that the node does not offer are dropped.
func SpecGPUs(inventory *nodev1.GpuInventory, cpus uint32) []*apiv1.Gpu {
	if len(inventory.GetDevices()) == 0 {
		return nil
	}
	gpus := gpu.Entries(inventory)
	for _, g := range gpus {
		g.CpuMask = truncateMask(g.CpuMask, int(cpus))
	}
	return gpus
}

// matchesSpec reports whether an inventory has the GPUs, the NVLink domain and the IMEX channels of a specification.
func matchesSpec(inventory *nodev1.GpuInventory, spec *apiv1.NodeSpec) bool {
	gpus := SpecGPUs(inventory, spec.GetCpus())
	sameGPUs := slices.EqualFunc(gpus, spec.GetGpus(), func(x, y *apiv1.Gpu) bool { return proto.Equal(x, y) })
	sameDomain := gpu.NVLinkDomain(inventory) == spec.GetNvlinkDomain()
	channelsUnused := spec.ImexChannels != nil && spec.GetImexChannels() == 0
	sameChannels := channelsUnused || spec.GetImexChannels() == inventory.GetImex().GetChannels()
	return sameGPUs && sameDomain && sameChannels
}

// truncateMask returns a mask without the devices numbered n or higher.
func truncateMask(mask []uint64, n int) []uint64 {
	kept := slices.Clone(mask)
	for i := range kept {
		switch bits := n - 64*i; {
		case bits <= 0:
			kept[i] = 0
		case bits < 64:
			kept[i] &= 1<<bits - 1
		}
	}
	for len(kept) > 0 && kept[len(kept)-1] == 0 {
		kept = kept[:len(kept)-1]
	}
	return kept
}
