package node

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/internal/protofile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// halfBusyGPU is one healthy GPU that draws 500 W.
type halfBusyGPU struct{ memoryMB uint64 }

func (halfBusyGPU) Inventory() (*nodev1.GpuInventory, time.Duration) {
	return &nodev1.GpuInventory{Devices: []*nodev1.GpuDevice{{Uuid: "GPU-0", Number: proto.Uint32(0)}}}, 0
}

func (g halfBusyGPU) Readings() *nodev1.GpuHealth {
	return &nodev1.GpuHealth{Gpus: []*nodev1.GpuReading{
		{Uuid: "GPU-0", UtilizationPercent: proto.Uint32(50), PowerMw: proto.Uint32(500_000), MemoryUsedMb: &g.memoryMB},
	}}
}
func (halfBusyGPU) Health() []gpu.Finding                                   { return nil }
func (halfBusyGPU) Changed() <-chan struct{}                                { return nil }
func (halfBusyGPU) Forget(string)                                           {}
func (halfBusyGPU) Processes(context.Context) ([]*nodev1.GpuProcess, error) { return nil, nil }

func TestGPUUsageSurvivesARestartAndIsReportedFromLevel10(t *testing.T) {
	f, work, dir := newFake(t), t.TempDir(), filepath.Join(t.TempDir(), "agent")
	withGPU := func(memoryMB uint64) func(*Config) {
		return func(cfg *Config) {
			cfg.Accelerators = halfBusyGPU{memoryMB}
			inventory, _ := cfg.Accelerators.Inventory()
			cfg.Spec.Gpus = SpecGPUs(inventory, cfg.Spec.Cpus)
		}
	}
	first := f.begin(dir, withGPU(900))
	for _, level := range []uint32{9, 10} { // The level is also the job's id.
		f.batch(level, work, "#!/bin/sh\nuntil [ -e stop ]; do sleep 0.05; done\n", func(d *nodev1.DesiredAttempt) { d.FeatureLevel, d.GpuMask = level, []uint64{1} })
		f.eventually("prepared", func() bool { return f.state(level, environ.BatchStep) == prepared })
		f.want(level, running)
	}
	waitFor(t, func() bool {
		record := &nodev1.AttemptRecord{}
		return protofile.Read(filepath.Join(attemptsDir(dir), "10.1.1.1"), record) == nil && record.GpuUsage != nil
	})
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	second := f.begin(dir, withGPU(100))
	waitFor(t, func() bool {
		second.a.mu.Lock()
		defer second.a.mu.Unlock()
		return second.a.attempts[keyOf(10, &apiv1.Fence{Incarnation: 1, Attempt: 1, Placement: 1})].record.GetGpuUsage().GetSampledMs() >= 100
	})
	if err := os.WriteFile(filepath.Join(work, "stop"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	f.finish(9)
	f.finish(10)
	reported := map[uint32]*apiv1.GpuUsage{}
	f.update(func() {
		for _, report := range f.reports {
			if reaped := report.GetAttemptReaped(); reaped != nil {
				reported[report.JobId] = reaped.GpuUsage
			}
		}
	})
	got := reported[10]
	isHalf := func(part uint64) bool { return got.GetSampledMs() >= 100 && got.SampledMs-2*part <= 2 }
	if reported[9] != nil || got.GetMaxMemoryMb() != 900 || !isHalf(got.GetBusyMs()) || !isHalf(got.GetEnergyJ()) {
		t.Errorf("reported: %v", reported)
	}
}
