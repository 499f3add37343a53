// Package activity measures how busy one attempt is on a node: the compute times that its ranks report, and for how long its GPUs have
// been idle. The leader compares the nodes.
//
// Invariant: what is not known, or not recent, is not reported. Nothing outlives the agent.
//
// It reads no clock: times are passed in, from any monotonic one. Nothing here is safe for concurrent use.
package activity

import (
	"slices"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// A rank's time is the median of its last windowSteps reports, from leastSteps on. One slow step, such as a save, changes nothing.
	windowSteps, leastSteps = 20, 5
	// maxRanks bounds the ranks that are told apart, because users choose rank numbers.
	maxRanks = 256
	// rankExpiry forgets a rank that has stopped reporting.
	rankExpiry = 10 * time.Minute
	// readingExpiry is a few of the GPU probe's intervals.
	readingExpiry = time.Minute
)

// Meter is that of one attempt. Its zero value is ready for use.
type Meter struct {
	ranks map[uint32]*rank
	// idleSince is valid while isIdle is set.
	isIdle    bool
	idleSince time.Duration
	// reading is only compared; readAt is when it was new.
	reading *nodev1.GpuHealth
	readAt  time.Duration
}

type rank struct {
	// busyUs is oldest first.
	busyUs []uint64
	heard  time.Duration
}

// NoteBusy takes in a rank's compute time of one training step.
func (m *Meter) NoteBusy(now time.Duration, number uint32, busyUs uint64) {
	if busyUs == 0 || m.ranks[number] == nil && len(m.ranks) >= maxRanks {
		return
	}
	if m.ranks == nil {
		m.ranks = map[uint32]*rank{}
	}
	if m.ranks[number] == nil {
		m.ranks[number] = &rank{}
	}
	r := m.ranks[number]
	r.busyUs, r.heard = append(r.busyUs[max(0, len(r.busyUs)+1-windowSteps):], busyUs), now
}

// NoteGPUs takes in whether all of the attempt's GPUs are idle by a reading. If the probe stops, the reading stays the same one.
func (m *Meter) NoteGPUs(now time.Duration, reading *nodev1.GpuHealth, areIdle bool) {
	if reading != m.reading {
		m.reading, m.readAt = reading, now
	}
	areIdle = areIdle && now-m.readAt <= readingExpiry
	if areIdle && !m.isIdle {
		m.idleSince = now
	}
	m.isIdle = areIdle
}

// Report returns the measurements without job and attempt; nil if there are none.
func (m *Meter) Report(now time.Duration) *nodev1.Activity {
	report := &nodev1.Activity{}
	for number, r := range m.ranks {
		if now-r.heard > rankExpiry {
			delete(m.ranks, number)
		} else if median := slices.Sorted(slices.Values(r.busyUs))[len(r.busyUs)/2]; len(r.busyUs) >= leastSteps && median > report.BusyUs {
			report.BusyUs, report.Rank = median, number
		}
	}
	if m.isIdle {
		report.GpusIdleS = uint32((now - m.idleSince) / time.Second)
	}
	if report.BusyUs == 0 && report.GpusIdleS == 0 {
		return nil
	}
	return report
}

// AreIdle reports whether a mask has GPUs, and each is known to be used at most so much.
func AreIdle(gpus notation.Mask, loads []*nodev1.GpuLoad, maxPercent uint32) bool {
	idle := 0
	for _, load := range loads {
		if gpus.Has(int(load.Number)) && load.UtilizationPercent != nil && *load.UtilizationPercent <= maxPercent {
			idle++
		}
	}
	return idle > 0 && idle == gpus.Count()
}
