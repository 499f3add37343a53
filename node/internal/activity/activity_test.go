package activity

import (
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func TestTheSteadilySlowestRankSpeaksForItsNode(t *testing.T) {
	var m Meter
	for step := range uint64(100) {
		m.NoteBusy(0, 1, 100+5000*(step/99)) // a save in the last step
		m.NoteBusy(0, 2, 120)
		m.NoteBusy(0, 3, 300-200*min(1, step/60)) // It has recovered.
	}
	m.NoteBusy(0, 4, 9000)
	if got := m.Report(time.Minute); got.Rank != 2 || got.BusyUs != 120 {
		t.Errorf("%v", got)
	}
	if got := m.Report(time.Hour); got != nil {
		t.Errorf("an hour later: %v", got)
	}
}

func TestGPUsAreIdleOnlyByRecentReadingsOfAll(t *testing.T) {
	loads := []*nodev1.GpuLoad{{Number: 0, UtilizationPercent: new(uint32(2))}, {Number: 1, UtilizationPercent: new(uint32(3))}, {Number: 2}}
	for mask, want := range map[uint64]bool{0b0: false, 0b1: true, 0b11: false, 0b101: false, 0b1001: false} {
		if got := AreIdle(notation.Mask{mask}, loads, 2); got != want {
			t.Errorf("GPUs %b: idle is %v", mask, got)
		}
	}
	var m Meter
	reading := &nodev1.GpuHealth{}
	for _, c := range []struct {
		at   time.Duration
		want uint32
	}{{0, 0}, {time.Minute, 60}, {2 * time.Minute, 0}} {
		m.NoteGPUs(c.at, reading, true)
		if got := m.Report(c.at).GetGpusIdleS(); got != c.want {
			t.Errorf("with one reading for %v: idle for %d s", c.at, got)
		}
	}
}
