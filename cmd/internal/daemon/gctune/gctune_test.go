package gctune

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"testing"
	"time"
)

func TestHeadroomIsLargeForSmallHeapsAndBoundedForLargeOnes(t *testing.T) {
	for liveMB, want := range map[uint64]int{0: 1600, 2: 1600, 16: 400, 64: 100, 400: 100, 800: 50, 1600: 25, 20_000: 25} {
		if got := percentFor(liveMB << 20); got != want {
			t.Errorf("%d MiB live: %d percent, want %d", liveMB, got, want)
		}
	}
}

func gcPercent() int {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

// startTuner runs the tuner until the test ends.
func startTuner(t *testing.T, memoryLimit string) {
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", memoryLimit)
	var group sync.WaitGroup
	group.Go(func() { Run(t.Context()) })
	t.Cleanup(group.Wait)
}

// awaitPercent collects until the percent is in a range.
func awaitPercent(t *testing.T, low, high int) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for percent := gcPercent(); percent < low || percent > high; percent = gcPercent() {
		if time.Now().After(deadline) {
			t.Fatalf("the GC percent stays %d, want %d to %d", percent, low, high)
		}
		runtime.GC()
	}
}

func TestThePercentFollowsTheLiveHeap(t *testing.T) {
	startTuner(t, "")
	awaitPercent(t, 1000, maxPercent)
	untouched := make([]byte, 800<<20)
	awaitPercent(t, 45, 55)
	runtime.KeepAlive(untouched)
	awaitPercent(t, 1000, maxPercent)
}

func TestAMemoryLimitKeepsTheDefaultHeadroom(t *testing.T) {
	startTuner(t, "8GiB")
	awaitPercent(t, 1000, maxPercent)
	untouched := make([]byte, 800<<20)
	awaitPercent(t, defaultPercent, defaultPercent)
	runtime.KeepAlive(untouched)
}

func TestAnOperatorsGOGCIsLeftAlone(t *testing.T) {
	t.Setenv("GOGC", "37")
	defer debug.SetGCPercent(debug.SetGCPercent(37))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	Run(ctx)
	if got := gcPercent(); got != 37 {
		t.Errorf("the GC percent is %d, want 37", got)
	}
}

func TestASurgeIsNotCalmUntilItEndsOrBecomesTheRule(t *testing.T) {
	var rate allocationRate
	secondsUntilCalm := func(bytes uint64) (seconds int) {
		for !rate.observe(bytes) {
			seconds++
		}
		return seconds
	}
	for range 10 * averageSeconds {
		rate.observe(3 << 20)
	}
	for second := range 15 {
		if rate.observe(20 << 20) {
			t.Fatalf("second %d of a surge is calm", second)
		}
	}
	if seconds := secondsUntilCalm(3 << 20); seconds != calmSeconds-1 {
		t.Errorf("calm %d s after the surge", seconds)
	}
	if seconds := secondsUntilCalm(100 << 20); seconds < 15 || seconds > averageSeconds+calmSeconds {
		t.Errorf("lasting load is calm after %d s", seconds)
	}
}

func TestManyGoroutinesGetAReserve(t *testing.T) {
	var idle sync.WaitGroup
	t.Cleanup(idle.Wait)
	for range 2 * manyGoroutines {
		idle.Go(func() { <-t.Context().Done() })
	}
	untouched := make([]byte, 128<<20)
	startTuner(t, "")
	awaitPercent(t, 270, 300)
	runtime.KeepAlive(untouched)
}

func TestExpectedGoroutinesGetTheirReserveBeforeTheyStart(t *testing.T) {
	ExpectGoroutines(func() int { return 2 * manyGoroutines })
	defer expected.Store(nil)
	untouched := make([]byte, 128<<20)
	startTuner(t, "")
	awaitPercent(t, 270, 300)
	runtime.KeepAlive(untouched)
}
