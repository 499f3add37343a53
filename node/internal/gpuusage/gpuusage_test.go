package gpuusage

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// The attempt has GPUs 0 and 1, of which 1 does not tell its utilization. GPU 2 is another job's.
var loads = []*nodev1.GpuLoad{
	{Number: 0, UtilizationPercent: proto.Uint32(75), PowerMw: proto.Uint32(300_000), MemoryUsedMb: proto.Uint64(100)},
	{Number: 1, PowerMw: proto.Uint32(100_000), MemoryUsedMb: proto.Uint64(200)},
	{Number: 2, UtilizationPercent: proto.Uint32(100), PowerMw: proto.Uint32(700_000), MemoryUsedMb: proto.Uint64(900)},
}

func TestTheSumDoesNotDependOnHowOftenItIsSampled(t *testing.T) {
	for _, step := range []time.Duration{500 * time.Microsecond, 10 * time.Second} {
		var m Meter
		record, saves := &nodev1.AttemptRecord{GpuUsage: &apiv1.GpuUsage{EnergyJ: 7}}, 0
		for now := time.Hour; now <= time.Hour+100*time.Second; now += step {
			if m.Sample(record, now, &nodev1.GpuHealth{}, loads, notation.Mask{0b11}) {
				saves++
			}
		}
		want := &apiv1.GpuUsage{SampledMs: 100_000, BusyMs: 75_000, MaxMemoryMb: 200, EnergyJ: 40_007}
		if !proto.Equal(record.GpuUsage, want) || saves != 2 {
			t.Errorf("every %v: %v, with %d saves", step, record.GpuUsage, saves)
		}
	}
}

func TestTimeWithoutARecentReadingIsNotCounted(t *testing.T) {
	var m Meter
	record, stuck := &nodev1.AttemptRecord{}, &nodev1.GpuHealth{}
	for now := time.Duration(0); now <= time.Hour; now += 10 * time.Second {
		m.Sample(record, now, stuck, loads, notation.Mask{1})
	}
	m.Sample(record, 24*time.Hour, &nodev1.GpuHealth{}, loads, notation.Mask{1})
	if got := record.GpuUsage.SampledMs; got != uint64((readingExpiry + maxInterval).Milliseconds()) {
		t.Errorf("%d ms were counted", got)
	}
}
