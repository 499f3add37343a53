package curve

import (
	"math"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// MaxSamples of a job take about 10 KB. In a run of three weeks, the oldest are up to five hours apart.
	MaxSamples = 256
	// maxMerges bounds the work for one report. A job can have far too many samples from below level.LossRanges.
	maxMerges = 16
)

// The weights make a merge count as if its interval were so many times as long.
const (
	// lastHourWeight applies only to intervals of over a minute, because several nodes may each report once a minute.
	lastHourWeight = 1 << 16
	lastDayWeight  = 4
	// firstSampleWeight spares the sample from which the step rate of an attempt is measured.
	firstSampleWeight = 4
)

// place is where a sample is stored.
type place struct {
	attempt *apiv1.Attempt
	index   int
}

func (p place) sample() *apiv1.ProgressSample { return p.attempt.Samples[p.index] }
func (p place) seconds() int64                { return p.sample().Time.GetSeconds() }

// Thin merges neighbouring samples of a job that has too many.
func Thin(tx txn.Tx, job uint32) {
	for range maxMerges {
		var places []place
		for a := range tx.State.Attempts(job) {
			for index := range a.Samples {
				places = append(places, place{a, index})
			}
		}
		if len(places) <= MaxSamples {
			return
		}
		at := chooseMerge(places)
		merge(tx, places[at], places[at+1])
	}
}

// chooseMerge returns the earlier of the two neighbours whose merging loses the least. The job's first sample and its
// last one always stay.
func chooseMerge(places []place) (best int) {
	newestS, leastCost := places[len(places)-1].seconds(), int64(math.MaxInt64)
	for i := 1; i < len(places)-2; i++ {
		p := places[i]
		if hasOthersToMerge := p.index > 0 && p.attempt != places[i+1].attempt; hasOthersToMerge {
			continue // An attempt keeps its last sample for as long as it has any.
		}
		spanS := max(places[i+1].seconds()-places[i-1].seconds(), 1)
		cost := spanS
		switch ageS := newestS - p.seconds(); {
		case ageS <= 3600 && spanS > 60:
			cost *= lastHourWeight
		case ageS <= 86_400:
			cost *= lastDayWeight
		}
		if p.index == 0 {
			cost *= firstSampleWeight
		}
		if cost < leastCost {
			best, leastCost = i, cost
		}
	}
	return best
}

// merge keeps the later sample. If the two are of different attempts, it keeps the one with the higher loss, so that a
// spike stays with its attempt.
func merge(tx txn.Tx, earlier, later place) {
	kept, removed := later, earlier
	isEarlierHigher := lossesOf(earlier.sample()).GetHighestMicros() > lossesOf(later.sample()).GetHighestMicros()
	if earlier.attempt != later.attempt && isEarlierHigher {
		kept, removed = earlier, later
	}
	samples := slices.Clone(kept.attempt.Samples)
	samples[kept.index] = widen(kept.sample(), lossesOf(removed.sample()))
	if kept.attempt != removed.attempt {
		store(tx, kept.attempt, samples)
		samples = removed.attempt.Samples
	}
	// The copy is exactly as large as it needs to be, so that the old attempts of a job hold no spare capacity.
	store(tx, removed.attempt, slices.Concat(samples[:removed.index], samples[removed.index+1:]))
}
