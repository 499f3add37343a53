//go:build integration

package scripts

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"
)

// sideBySide is the number of seeds that run at once, with about five jobs each.
const sideBySide = 10

// quickSeeds have no waits. Between them they have every wording, stages, both kinds of sweep, overlapping trainings, roles, a retry,
// a chain, hidden exits, neighbours, evaluations and successors.
var quickSeeds = []uint64{4, 9, 14, 16, 22, 41, 48, 116, 216}

func chooseSeeds(t *testing.T) []uint64 {
	selection := os.Getenv("MUSTER_SEEDS")
	if selection == "" {
		return quickSeeds
	}
	var seeds []uint64
	for part := range strings.SplitSeq(selection, ",") {
		bounds := strings.SplitN(part, "-", 2)
		first, firstErr := strconv.ParseUint(bounds[0], 10, 32)
		last, lastErr := strconv.ParseUint(bounds[len(bounds)-1], 10, 32)
		if firstErr != nil || lastErr != nil || first > last {
			t.Fatalf("MUSTER_SEEDS has %q; give seeds and ranges, such as 7,101-200", part)
		}
		for seed := first; seed <= last; seed++ {
			seeds = append(seeds, seed)
		}
	}
	slices.Sort(seeds)
	return slices.Compact(seeds)
}

// summary lists seeds by what is remarkable about them.
type summary struct {
	sync.Mutex
	seeds map[string][]uint64
}

func (s *summary) note(remark string, seed uint64) {
	s.Lock()
	defer s.Unlock()
	s.seeds[remark] = append(s.seeds[remark], seed)
}

func TestScriptsAreSafeAndNoWorseOffWithAutoResume(t *testing.T) {
	seeds, programs := chooseSeeds(t), buildPrograms(t)
	hidesExits := func(seed uint64) bool { return compose(seed).has("hidden exits") }
	sites := map[bool]site{false: startSite(t, programs, 9)}
	if slices.ContainsFunc(seeds, hidesExits) {
		sites[true] = startSiteThatHidesExits(t, programs)
	}
	all := summary{seeds: map[string][]uint64{}}
	for _, remark := range alwaysCounted {
		all.seeds[remark] = nil
	}
	var group errgroup.Group // The seeds mostly wait, so -parallel would allow too few.
	group.SetLimit(sideBySide)
	for _, seed := range seeds {
		group.Go(func() error {
			note := func(remark string) { all.note(remark, seed) }
			if !t.Run(fmt.Sprint(seed), func(t *testing.T) { compare(t, sites[hidesExits(seed)], seed, note) }) {
				note("failed")
			}
			return nil
		})
	}
	_ = group.Wait() // The seeds report to t.
	for _, remark := range slices.Sorted(maps.Keys(all.seeds)) {
		noted := slices.Compact(slices.Sorted(slices.Values(all.seeds[remark])))
		t.Logf("%d of %d scripts %s: %v", len(noted), len(seeds), remark, noted)
	}
}
