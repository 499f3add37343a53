package fsm

import (
	"math"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
)

// addGPUUsage adds a node's usage to its attempt's if the report is about to confirm the node's cleanup, which happens once.
func (m *Machine) addGPUUsage(node uint32, line *logv1.TaskReport) {
	more, a := line.GetAttemptReaped().GetGpuUsage(), m.s.Attempt(line.JobId, line.Fence.GetAttempt())
	if more == nil || a == nil || m.s.Level() < level.GPUUsage || !confirmsCleanup(a, node, line.Fence) {
		return
	}
	add := func(x, y uint64) uint64 { return x + min(y, math.MaxUint64-x) }
	sum, next := a.GpuUsage, state.CopyAttempt(a)
	next.Revision = m.rev
	next.GpuUsage = &apiv1.GpuUsage{
		SampledMs: add(sum.GetSampledMs(), more.SampledMs), BusyMs: add(sum.GetBusyMs(), min(more.BusyMs, more.SampledMs)),
		MaxMemoryMb: max(sum.GetMaxMemoryMb(), more.MaxMemoryMb), EnergyJ: add(sum.GetEnergyJ(), more.EnergyJ),
	}
	m.s.PutAttempt(next)
}

// confirmsCleanup reports whether attemptReaped accepts a node's report under a fence. A node that left before the start has run nothing,
// and is left out.
func confirmsCleanup(a *apiv1.Attempt, node uint32, f *apiv1.Fence) bool {
	h, _ := holding(a, node)
	if h == nil || f.GetIncarnation() != a.Fence.Incarnation || !slices.Contains(a.Unaccounted, node) {
		return false
	}
	isPresentFence := f.GetPlacement() == a.Fence.Placement
	if h.leftover {
		return isStartedLeftover(a, node) && (isPresentFence || f.GetPlacement() == h.placement)
	}
	return isPresentFence
}
