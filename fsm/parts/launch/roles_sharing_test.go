package launch

import (
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestRolesThatShareANodeHaveItsLastCPUsAndNoGPU(t *testing.T) {
	roles := []*apiv1.JobRole{
		{Shared: &apiv1.SharedNodes{TasksPerNode: 1, CpusPerTask: 2}}, {}, {Shared: &apiv1.SharedNodes{TasksPerNode: 1, CpusPerTask: 1}},
	}
	for index, want := range map[int]uint64{0: 0b0110_0000, 2: 0b1000_0000} {
		shares := []shape.Share{{CPUMask: []uint64{0b1111_1100}, GPUMask: []uint64{1}}}
		narrowToShared(shares, roles[index], roles[index+1:])
		if got := shares[0]; !slices.Equal(got.CPUMask, []uint64{want}) || got.GPUMask != nil {
			t.Errorf("role %d has CPUs %b and GPUs %b", index, got.CPUMask, got.GPUMask)
		}
	}
}
