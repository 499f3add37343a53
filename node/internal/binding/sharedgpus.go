package binding

import (
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/gpu"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// NameByIndex returns the GPUs with the driver's indexes in place of their UUIDs, which some frameworks cannot parse. With MIG,
// whose instances have no index, it changes nothing.
func NameByIndex(gpus []*apiv1.Gpu, inventory *nodev1.GpuInventory) (named []*apiv1.Gpu) {
	devices := gpu.ByNumber(inventory)
	for _, g := range gpus {
		device := devices[g.Index]
		if device == nil || device.Mig != nil {
			return gpus
		}
		g = proto.CloneOf(g)
		g.Uuid = strconv.Itoa(int(device.Index))
		named = append(named, g)
	}
	return named
}
