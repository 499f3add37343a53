package gctune

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// The headroom is what may be allocated between two collections.
const (
	// minHeadroom keeps a small heap from being collected more than a few times a second under load.
	minHeadroom = 64 << 20
	// largeHeadroom is the heap size from which the heap may no longer double, so that a million pending jobs fit in 2 GB.
	largeHeadroom = 400 << 20
	// minPercent bounds the collector's work per allocated byte to four times that of the default.
	minPercent = 25
	// maxPercent makes the runtime's own minimum heap, 4 MiB at 100 percent, equal to minHeadroom.
	maxPercent     = 1600
	defaultPercent = 100
)

// Run adjusts the GC percent of the process until ctx ends, and then restores it.
func Run(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	lowest := minPercent
	if limit := os.Getenv("GOMEMLIMIT"); limit != "" && limit != "off" {
		lowest = defaultPercent
	}
	current := defaultPercent
	defer debug.SetGCPercent(defaultPercent)
	var allocation allocationRate
	for {
		collected := nextCollection()
		live, reserve := liveBytes(), reserveFor(countGoroutines())
		usual := max(lowest, percentFor(live))
		// The runtime's own collection is the last resort, for allocations that are too fast for awaitCollection.
		wanted := usual + int(100*2*reserve/max(live, 1))
		// Setting the percent stops the world, so small differences are left alone.
		if difference := max(wanted-current, current-wanted); difference*20 > current {
			debug.SetGCPercent(wanted)
			current = wanted
		}
		if reserve > 0 && allocation.awaitCollection(ctx, live*uint64(usual)/100, reserve, collected) {
			collectInBackground()
		}
		select {
		case <-collected:
		case <-ctx.Done():
			return
		}
	}
}

// percentFor returns the GC percent for a number of live bytes.
func percentFor(live uint64) int {
	headroom := min(max(live, minHeadroom), largeHeadroom)
	percent := 100 * headroom / max(live, 1)
	return int(min(max(percent, minPercent), maxPercent))
}

// liveBytes returns what the runtime applies the percent to: the heap, stacks and globals of the last collection.
func liveBytes() uint64 {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	metrics.Read(samples)
	var sum uint64
	for _, sample := range samples {
		sum += sample.Value.Uint64()
	}
	return sum
}

// nextCollection returns a channel that is closed after the next collection that begins.
func nextCollection() <-chan struct{} {
	collected := make(chan struct{})
	// An object with a pointer is never batched with others by the allocator, so it is freed at once.
	runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, collected)
	return collected
}
