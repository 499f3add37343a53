package gpuwatch

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/internal/conditions"
)

// fakeGPUs are accelerators of which is known what a test says.
type fakeGPUs struct {
	mu        sync.Mutex
	inventory *nodev1.GpuInventory
	readings  *nodev1.GpuHealth
	findings  []gpu.Finding
	processes []*nodev1.GpuProcess
	changed   chan struct{}
	// unread are found by the next Refresh.
	unread []gpu.Finding
}

func twoGPUs() *nodev1.GpuInventory {
	inv := &nodev1.GpuInventory{}
	for i := range uint32(2) {
		inv.Devices = append(inv.Devices, &nodev1.GpuDevice{Index: i, Number: &i, Uuid: "GPU-" + string('a'+rune(i)), Type: "h100", Cpus: "0-63"})
	}
	return inv
}

func (f *fakeGPUs) set(change func(*fakeGPUs)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f)
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fakeGPUs) Inventory() (*nodev1.GpuInventory, time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.inventory, 0
}

func (f *fakeGPUs) Readings() *nodev1.GpuHealth {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.readings
}

func (f *fakeGPUs) Health() []gpu.Finding {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.findings
}

func (f *fakeGPUs) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func (f *fakeGPUs) Forget(uuid string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.findings = slices.DeleteFunc(f.findings, func(x gpu.Finding) bool { return x.UUID == uuid && x.Code == "GPU_XID_79" })
}

func (f *fakeGPUs) Processes(context.Context) ([]*nodev1.GpuProcess, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.processes, nil
}

// withGPUs runs a Watcher in virtual time.
func withGPUs(t *testing.T, f *fakeGPUs, gpus []*apiv1.Gpu, test func(w *Watcher, other <-chan bool)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f.changed = make(chan struct{})
		log := slog.New(slog.DiscardHandler)
		w := New(Config{
			Dir: dir, Spec: &apiv1.NodeSpec{Name: "n1", Cpus: 4, Gpus: gpus}, Monitor: f, Log: log,
			LiveCookies: func() []string { return nil }, Conditions: conditions.NewSet(func() {}, log),
		})
		ctx, cancel := context.WithCancel(t.Context())
		other := make(chan bool, 1)
		go func() { other <- w.Run(ctx) }()
		test(w, other)
		cancel()
		synctest.Wait()
	})
}

func TestAProbeThatSaysNothingIsNoFailureAndTakesNothingBack(t *testing.T) {
	f := &fakeGPUs{inventory: twoGPUs(), findings: []gpu.Finding{{
		Verdict: gpu.Unknown, Severity: gpu.SeverityDegraded, Code: gpu.CodeProbeTimeout, Reason: "unknown: no answer", EndsWork: true}}}
	withGPUs(t, f, SpecGPUs(twoGPUs(), 4), func(w *Watcher, _ <-chan bool) {
		synctest.Wait()
		if _, known := w.cfg.Conditions.List(Owner); known {
			t.Error("something is said of GPUs that were never read: what was known before would be cleared")
		}
		time.Sleep(unknownAfter + time.Second)
		synctest.Wait()
		list, known := w.cfg.Conditions.List(Owner)
		if !known || len(list) != 1 || list[0].Code != codeUnknown || list[0].Severity != conditions.Info || list[0].EndsWork {
			t.Fatalf("%v %v", known, list)
		}
		// A GPU that is known to be lost stays lost while the probe is silent.
		f.set(func(f *fakeGPUs) {
			f.findings = append(f.findings, gpu.Finding{Verdict: gpu.Failed, Severity: gpu.SeverityFailed, Code: gpu.CodeLost, UUID: "GPU-b", Devices: []uint32{1}, EndsWork: true})
		})
		synctest.Wait()
		list, _ = w.cfg.Conditions.List(Owner)
		if len(list) != 2 || list[1].Severity != conditions.Failed || list[1].GpuMask[0] != 2 {
			t.Errorf("%v", list)
		}
	})
}

func TestTheNodeJoinsAgainWhenItsGPUsAreOthersForGood(t *testing.T) {
	f := &fakeGPUs{inventory: twoGPUs(), readings: &nodev1.GpuHealth{}}
	spec := SpecGPUs(twoGPUs(), 4)
	if spec[0].CpuMask[0] != 0xf {
		t.Errorf("CPUs that the node does not offer: %x", spec[0].CpuMask)
	}
	withGPUs(t, f, spec, func(w *Watcher, other <-chan bool) {
		more := twoGPUs()
		number := uint32(2)
		more.Devices = append(more.Devices, &nodev1.GpuDevice{Index: 2, Number: &number, Uuid: "GPU-c", Type: "h100"})
		f.set(func(f *fakeGPUs) { f.inventory = more })
		time.Sleep(inventorySettle / 2)
		f.set(func(f *fakeGPUs) { f.inventory = twoGPUs() })
		time.Sleep(2 * inventorySettle)
		synctest.Wait()
		if len(other) > 0 {
			t.Fatal("it joins again for a moment's change")
		}
		f.set(func(f *fakeGPUs) { f.inventory = more })
		time.Sleep(2 * inventorySettle)
		synctest.Wait()
		if len(other) == 0 || !<-other {
			t.Error("it does not join again")
		}
	})
}

func TestAProcessOfNoJobOnAGPUIsAConditionUntilItIsGone(t *testing.T) {
	f := &fakeGPUs{inventory: twoGPUs(), readings: &nodev1.GpuHealth{}, processes: []*nodev1.GpuProcess{
		{Uuid: "GPU-b", Index: 1, Pid: 4242, Command: "python", Use: nodev1.GpuUse_GPU_USE_COMPUTE}}}
	withGPUs(t, f, SpecGPUs(twoGPUs(), 4), func(w *Watcher, _ <-chan bool) {
		w.JobEnded()
		time.Sleep(scanAfterJob + time.Second)
		synctest.Wait()
		list, _ := w.cfg.Conditions.List(Owner)
		if len(list) != 1 || list[0].Owner != "gpu" || list[0].Code != gpu.CodeProcessLeft || list[0].GpuMask[0] != 2 || !strings.Contains(list[0].Reason, "4242") {
			t.Fatalf("%v", list)
		}
		f.set(func(f *fakeGPUs) { f.processes = nil })
		time.Sleep(2 * strayScanInterval)
		synctest.Wait()
		if list, _ := w.cfg.Conditions.List(Owner); len(list) != 0 {
			t.Errorf("it is gone, and the condition stays: %v", list)
		}
	})
}

func TestErrorsOfAGPUAreForgottenWhenAnOperatorPutsTheNodeBackToWork(t *testing.T) {
	f := &fakeGPUs{inventory: twoGPUs(), readings: &nodev1.GpuHealth{}}
	withGPUs(t, f, SpecGPUs(twoGPUs(), 4), func(w *Watcher, _ <-chan bool) {
		f.set(func(f *fakeGPUs) {
			f.findings = []gpu.Finding{{Verdict: gpu.Failed, Severity: gpu.SeverityFailed, Code: "GPU_XID_79", UUID: "GPU-a", Devices: []uint32{0}, Since: time.Now()}}
		})
		synctest.Wait()
		if list, _ := w.cfg.Conditions.List(Owner); len(list) != 1 {
			t.Fatalf("%v", list)
		}
		time.Sleep(time.Second)
		w.ObserveDrain(false, 0)
		w.ObserveDrain(true, 0)
		synctest.Wait()
		if list, _ := w.cfg.Conditions.List(Owner); len(list) != 1 {
			t.Error("the error was cleared without a resume")
		}
		w.ObserveDrain(false, 0)
		synctest.Wait()
		if list, _ := w.cfg.Conditions.List(Owner); len(list) != 0 {
			t.Errorf("the error is still remembered: %v", list)
		}
	})
}

func TestAResumeIsNoticedBetweenTwoResponsesAndAcrossARestart(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	drain := loadDrainState(dir, log)
	first, same, more := drain.observe(false, 3), drain.observe(false, 3), drain.observe(false, 4)
	if first || same || !more || drain.lastResume().IsZero() {
		t.Error(first, same, more)
	}
	drain.observe(true, 4)
	if !loadDrainState(dir, log).observe(false, 5) {
		t.Error("a restarted agent missed the resume")
	}
	if loadDrainState(dir, log).observe(false, 5) {
		t.Error("the resume counts again after the next restart")
	}
}

func TestANodeWithoutGPUsWaitsForNoReading(t *testing.T) {
	withGPUs(t, &fakeGPUs{}, nil, func(w *Watcher, _ <-chan bool) {
		synctest.Wait()
		if list, known := w.cfg.Conditions.List(Owner); !known || len(list) > 0 {
			t.Errorf("the conditions are %v, known: %v; want none, known", list, known)
		}
	})
}

func (f *fakeGPUs) Refresh(context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.findings = append(f.findings, f.unread...)
}

func TestAFaultSinceTheLastReadingIsAConditionWhenReadNowReturns(t *testing.T) {
	lost := gpu.Finding{Code: "GPU_LOST", UUID: "GPU-b", Devices: []uint32{1}, Severity: gpu.SeverityFailed}
	f := &fakeGPUs{inventory: twoGPUs(), readings: &nodev1.GpuHealth{}, unread: []gpu.Finding{lost}}
	withGPUs(t, f, SpecGPUs(twoGPUs(), 4), func(w *Watcher, _ <-chan bool) {
		w.ReadNow(context.Background())
		if list, _ := w.cfg.Conditions.List(Owner); len(list) != 1 || list[0].Code != lost.Code {
			t.Errorf("the conditions are %v", list)
		}
	})
}
