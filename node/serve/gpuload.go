package serve

import (
	"context"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// gpuSampler is a Host that knows the load of its GPUs.
type gpuSampler interface {
	GPULoad() []*nodev1.GpuLoad
}

// gpuLoadService is the GpuLoadService.
type gpuLoadService struct{ host gpuSampler }

// ReadGpuLoad returns what the GPU probe reported last.
func (s gpuLoadService) ReadGpuLoad(context.Context, *nodev1.ReadGpuLoadRequest) (*nodev1.ReadGpuLoadResponse, error) {
	return &nodev1.ReadGpuLoadResponse{Gpus: s.host.GPULoad()}, nil
}
