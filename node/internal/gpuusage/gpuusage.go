// Package gpuusage integrates the GPU probe's readings over the time in which one attempt runs on a node.
//
// Invariant: time without a recent reading is not counted, so it lowers the energy but not the mean utilization.
//
// It reads no clock: times are passed in, from any monotonic one. Nothing here is safe for concurrent use.
package gpuusage

import (
	"cmp"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// readingExpiry is a few of the GPU probe's intervals.
	readingExpiry = time.Minute
	// maxInterval is the longest time for which one sample stands. It is more than the pause between two Syncs.
	maxInterval = 5 * time.Minute
	// saveInterval is the most that a restart of the agent loses.
	saveInterval = time.Minute
)

// Meter is that of one attempt. Its zero value is ready for use.
type Meter struct {
	// sampledAt is valid once hasSampled is set.
	hasSampled bool
	sampledAt  time.Duration
	// reading is only compared; readAt is when it was new.
	reading *nodev1.GpuHealth
	readAt  time.Duration
	saveAt  time.Duration
	// What is too small for the units of the sum is carried to the next sample.
	busyPercentMs, microjoules uint64
}

// Sample adds the time since the last call to record.GpuUsage, and reports whether the record is due to be saved. loads are from
// reading, which stays the same one if the probe stops.
func (m *Meter) Sample(record *nodev1.AttemptRecord, now time.Duration, reading *nodev1.GpuHealth, loads []*nodev1.GpuLoad, gpus notation.Mask) (isSaveDue bool) {
	now = now.Truncate(time.Millisecond)
	if reading != m.reading {
		m.reading, m.readAt = reading, now
	}
	ms := uint64(min(now-m.sampledAt, maxInterval).Milliseconds())
	isCounted := m.hasSampled && now-m.readAt <= readingExpiry
	m.hasSampled, m.sampledAt = true, now
	if !isCounted {
		return false
	}
	for _, load := range loads {
		isMeasured := load.UtilizationPercent != nil || load.PowerMw != nil || load.MemoryUsedMb != nil
		if gpus.Has(int(load.Number)) && isMeasured {
			record.GpuUsage = cmp.Or(record.GpuUsage, &apiv1.GpuUsage{})
			m.addLoad(record.GpuUsage, load, ms)
		}
	}
	if record.GpuUsage == nil || now < m.saveAt {
		return false
	}
	m.saveAt = now + saveInterval
	return true
}

func (m *Meter) addLoad(sum *apiv1.GpuUsage, load *nodev1.GpuLoad, ms uint64) {
	if load.UtilizationPercent != nil {
		sum.SampledMs += ms
	}
	m.busyPercentMs += ms * uint64(min(load.GetUtilizationPercent(), 100))
	sum.BusyMs += m.busyPercentMs / 100
	m.busyPercentMs %= 100
	m.microjoules += ms * uint64(load.GetPowerMw())
	sum.EnergyJ += m.microjoules / 1e6
	m.microjoules %= 1e6
	sum.MaxMemoryMb = max(sum.MaxMemoryMb, load.GetMemoryUsedMb())
}
