package gpuwatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/gpu"
)

func failureOfGPU0(code string) []gpu.Finding {
	return []gpu.Finding{{Verdict: gpu.Failed, Severity: gpu.SeverityFailed, Code: code, Devices: []uint32{0}}}
}

func TestAMissingDriverIsReportedAtOnceAndUntilItLoads(t *testing.T) {
	f := &fakeGPUs{inventory: twoGPUs(), findings: failureOfGPU0(gpu.CodeDriverUnknown)}
	withGPUs(t, f, SpecGPUs(twoGPUs(), 4), func(w *Watcher, _ <-chan bool) {
		if synctest.Wait(); !w.cfg.Conditions.HasFailure(Owner) {
			t.Error("the GPUs are offered without a driver")
		}
		f.set(func(f *fakeGPUs) { f.findings, f.readings = nil, &nodev1.GpuHealth{} })
		if synctest.Wait(); w.cfg.Conditions.HasFailure(Owner) {
			t.Error("the failure outlasts the loading of the driver")
		}
	})
}

func TestTheChecksAfterARepairWaitForTheDriverAndTheFabric(t *testing.T) {
	const never = time.Hour
	for _, c := range []struct {
		name     string
		findings []gpu.Finding
		// These are the times of the first new reading, of the end of the findings, and of the checks.
		read, cleared, want time.Duration
	}{
		{"a fabric that starts", failureOfGPU0(gpu.CodeFabric), time.Second, 89 * time.Second, 90 * time.Second},
		{"a fabric that stays down", failureOfGPU0(gpu.CodeFabric), time.Second, never, 5 * time.Minute},
		{"a late driver", failureOfGPU0(gpu.CodeDriverUnknown), 29 * time.Second, 29 * time.Second, 30 * time.Second},
		{"a slow probe", nil, 44 * time.Second, never, 45 * time.Second},
		{"a lost GPU", failureOfGPU0(gpu.CodeLost), time.Second, never, 5 * time.Second},
		{"only an old reading", nil, never, never, never},
	} {
		f := &fakeGPUs{inventory: twoGPUs(), readings: &nodev1.GpuHealth{}, findings: c.findings}
		withGPUs(t, f, SpecGPUs(twoGPUs(), 4), func(w *Watcher, _ <-chan bool) {
			time.AfterFunc(c.read, func() { f.set(func(f *fakeGPUs) { f.readings = &nodev1.GpuHealth{} }) })
			time.AfterFunc(c.cleared, func() { f.set(func(f *fakeGPUs) { f.findings = nil }) })
			began, checked := time.Now(), never
			err := w.TestAfterRepair(context.Background(), func() error { checked = time.Since(began); return nil })
			if checked != c.want || (err != nil) != (c.want == never) {
				t.Errorf("%s: the checks ran after %v, want %v; error: %v", c.name, checked, c.want, err)
			}
		})
	}
	withGPUs(t, &fakeGPUs{}, nil, func(w *Watcher, _ <-chan bool) {
		if err := w.TestAfterRepair(context.Background(), func() error { return nil }); err != nil {
			t.Errorf("a node without GPUs: %v", err)
		}
	})
}
