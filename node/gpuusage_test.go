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
	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/workorder"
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

func TestGPUUsageSurvivesARestart(t *testing.T) {
	f, work, dir := newFake(t), t.TempDir(), filepath.Join(t.TempDir(), "agent")
	withGPU := func(memoryMB uint64) func(*Config) {
		return func(cfg *Config) {
			cfg.Accelerators = halfBusyGPU{memoryMB}
			inventory, _ := cfg.Accelerators.Inventory()
			cfg.Spec.Gpus = SpecGPUs(inventory, cfg.Spec.Cpus)
		}
	}
	first := f.begin(dir, withGPU(900))
	f.batch(10, work, "#!/bin/sh\nuntil [ -e stop ]; do sleep 0.05; done\n", func(d *nodev1.DesiredAttempt) { d.GpuMask = []uint64{1} })
	f.eventually("prepared", func() bool { return f.state(10, environ.BatchStep) == prepared })
	f.want(10, running)
	waitFor(t, func() bool {
		record := &nodev1.AttemptRecord{}
		return protofile.Read(filepath.Join(agentdir.AttemptsDir(dir), "10.1.1.1"), record) == nil && record.GpuUsage != nil
	})
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	second := f.begin(dir, withGPU(100))
	waitFor(t, func() bool {
		second.a.mu.Lock()
		defer second.a.mu.Unlock()
		return second.a.attempts.all[workorder.NewKey(10, &apiv1.Fence{Incarnation: 1, Attempt: 1, Placement: 1})].record.GetGpuUsage().GetSampledMs() >= 100
	})
	if err := os.WriteFile(filepath.Join(work, "stop"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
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
	if got.GetMaxMemoryMb() != 900 || !isHalf(got.GetBusyMs()) || !isHalf(got.GetEnergyJ()) {
		t.Errorf("reported: %v", reported)
	}
}
