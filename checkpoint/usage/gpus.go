package usage

import (
	"math/bits"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// gpuSums are the figures of apiv1.GpuUsage.
type gpuSums struct{ sampledMs, busyMs, maxMemoryMB, energyJ uint64 }

// gpuRun is what was measured in one attempt. Only the sums are known, so they are spread evenly over its time.
type gpuRun struct {
	// Invariant: start < end, in milliseconds since 1970.
	start, end int64
	gpuSums
}

func gpuRunsOf(attempts []*apiv1.Attempt, now time.Time) (runs []gpuRun) {
	for _, attempt := range attempts {
		used := attempt.GetGpuUsage()
		if used == nil || attempt.StartTime == nil {
			continue
		}
		start, end := attempt.StartTime.AsTime().UnixMilli(), now.UnixMilli()
		if attempt.EndTime != nil {
			end = attempt.EndTime.AsTime().UnixMilli()
		}
		runs = append(runs, gpuRun{start, max(end, start+1), gpuSums{used.SampledMs, used.BusyMs, used.MaxMemoryMb, used.EnergyJ}})
	}
	return runs
}

// add counts the part of a run between two times within it. The parts of a run add up exactly.
func (s *gpuSums) add(run gpuRun, from, to int64) {
	until := func(sum uint64, t int64) uint64 {
		high, low := bits.Mul64(sum, uint64(t-run.start))
		share, _ := bits.Div64(high, low, uint64(run.end-run.start))
		return share
	}
	s.sampledMs += until(run.sampledMs, to) - until(run.sampledMs, from)
	s.busyMs += until(run.busyMs, to) - until(run.busyMs, from)
	s.energyJ += until(run.energyJ, to) - until(run.energyJ, from)
	s.maxMemoryMB = max(s.maxMemoryMB, run.maxMemoryMB)
}

func (s *gpuSums) fillRow(row *apiv1.UsageRow) {
	const joulesPerKWh = 3.6e6
	row.MaxGpuMemoryMb, row.GpuEnergyKwh = s.maxMemoryMB, float64(s.energyJ)/joulesPerKWh
	if s.sampledMs > 0 {
		row.GpuUtilization = new(min(float64(s.busyMs)/float64(s.sampledMs), 1))
	}
}
