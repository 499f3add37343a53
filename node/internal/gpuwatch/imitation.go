package gpuwatch

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const imitationInterval = 2 * time.Second

// Imitation gives declared GPUs the fault that `muster dev break` asks for: that of a GPU which has fallen off the bus.
type Imitation struct {
	// File lists the numbers of the broken GPUs.
	File       string
	Conditions *conditions.Set
}

// Run watches until ctx ends.
func (i Imitation) Run(ctx context.Context) {
	for i.Read(); wake.Sleep(ctx, imitationInterval); {
		i.Read()
	}
}

// Read publishes the conditions.
func (i Imitation) Read() {
	text, _ := os.ReadFile(i.File) // It is missing while all is well.
	xid := gpu.XidOf(79)
	c := &apiv1.Condition{
		Owner: Owner, Code: "GPU_XID_79", Severity: conditions.Failed, EndsWork: xid.EndsWork, Reason: "XID 79, " + xid.What, Clears: xid.Clears,
		Since: timestamppb.New(clustertime.Now()), GpuMask: make([]uint64, 16),
	}
	for _, word := range strings.Fields(string(text)) {
		var number uint
		if _, err := fmt.Sscan(word, &number); err == nil && number < 64*uint(len(c.GpuMask)) {
			c.GpuMask[number/64] |= 1 << (number % 64)
		}
	}
	if c.GpuMask = truncateMask(c.GpuMask, 64*len(c.GpuMask)); len(c.GpuMask) == 0 {
		i.Conditions.Replace(Owner, nil)
		return
	}
	i.Conditions.Replace(Owner, []*apiv1.Condition{c})
}
