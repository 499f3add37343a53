package node

import (
	"context"
	"errors"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
)

// ErrInventoryChanged is the error of Run when the node has other accelerators than it said: the agent is to be opened again with another
// specification. All work goes on meanwhile, as when an agent is started again.
var ErrInventoryChanged = errors.New("the node's GPU inventory has changed")

// Accelerators is what the agent needs of a gpu.Monitor.
type Accelerators interface {
	// Inventory is what the node has, as last known, and how old that is; nil if nothing ever was.
	Inventory() (*nodev1.GpuInventory, time.Duration)
	// Readings is the last reading; nil if there is none.
	Readings() *nodev1.GpuHealth
	// Health is what is wrong.
	Health() []gpu.Finding
	// Changed is closed at the next change of what is wrong.
	Changed() <-chan struct{}
	// Forget drops what is remembered of one: its errors, and if the driver no longer lists it the accelerator itself.
	Forget(uuid string)
	// Processes asks who uses them.
	Processes(ctx context.Context) ([]*nodev1.GpuProcess, error)
}

// SpecGPUs returns the GPUs for the specification of a node with the given number of CPUs; nil if the inventory has none.
// Affinities to CPUs that the node does not offer are dropped.
func SpecGPUs(inv *nodev1.GpuInventory, cpus uint32) []*apiv1.Gpu {
	return gpuwatch.SpecGPUs(inv, cpus)
}
