package fsm

import (
	"math"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestGPUUsageIsAddedOnceForEachNodeAlsoIfItHasLeft(t *testing.T) {
	r := reservedRig(t, 4)
	job, fence := r.startLargeRun(nil, 1, 2, 3)
	report := func(node uint32, f *apiv1.Fence, usage, want *apiv1.GpuUsage) {
		t.Helper()
		for range 2 {
			r.report(node, job, f, &logv1.AttemptReaped{GpuUsage: usage})
		}
		if got := r.check().Attempt(job, 1).GpuUsage; !proto.Equal(got, want) {
			t.Fatalf("after node %d: %v, want %v", node, got, want)
		}
	}
	one := &apiv1.GpuUsage{SampledMs: 100, BusyMs: 60, MaxMemoryMb: 900, EnergyJ: 5}
	report(4, fence, one, nil)
	report(1, &apiv1.Fence{Incarnation: fence.Incarnation, Attempt: 1, Placement: 9}, one, nil)
	expectReasons(t, []string{r.resizeTo(job, &apiv1.JobResize{Nodes: 2})}, "")
	report(3, fence, one, one)
	report(1, fence, one, &apiv1.GpuUsage{SampledMs: 200, BusyMs: 120, MaxMemoryMb: 900, EnergyJ: 10})
	absurd := &apiv1.GpuUsage{SampledMs: 10, BusyMs: 99, MaxMemoryMb: 1, EnergyJ: math.MaxUint64}
	report(2, fence, absurd, &apiv1.GpuUsage{SampledMs: 210, BusyMs: 130, MaxMemoryMb: 900, EnergyJ: math.MaxUint64})
}
