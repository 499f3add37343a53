package chaos

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/faults"
)

func TestSeedFixesTheSchedule(t *testing.T) {
	plan := func(seed uint64) []faults.Entry { return faults.Plan(seed, 15*time.Minute, faults.Kinds(), true) }
	first, again, other := plan(1), plan(1), plan(2)
	if !reflect.DeepEqual(first, again) {
		t.Error("one seed gave two schedules")
	}
	if reflect.DeepEqual(first, other) {
		t.Error("two seeds gave one schedule")
	}
}

func TestFullRunHasEveryKindAndOverlapsAndEndsInTime(t *testing.T) {
	const total, upgradeSteps = 15 * time.Minute, 3
	for seed := range uint64(20) {
		schedule := faults.Plan(seed, total, faults.Kinds(), true)
		kinds, overlaps := map[string]bool{}, 0
		for i, entry := range schedule {
			kinds[entry.Kind] = true
			if entry.Start+entry.Duration > total {
				t.Errorf("seed %d: %+v outlasts the run", seed, entry)
			}
			if i > 0 && entry.Start < schedule[i-1].Start+schedule[i-1].Duration {
				overlaps++
			}
		}
		if len(kinds) != len(faults.Kinds())+upgradeSteps || overlaps < len(schedule)/3 {
			t.Errorf("seed %d: %d faults of %d kinds, of which %d overlap their predecessor", seed, len(schedule), len(kinds), overlaps)
		}
	}
}

func TestFaultsThatNeedTheFeatureLevelFollowItsRaise(t *testing.T) {
	for seed := range uint64(20) {
		schedule := faults.Plan(seed, shortestUpgradeRun, faults.Kinds(), true)
		raise := schedule[slices.IndexFunc(schedule, func(e faults.Entry) bool { return e.Kind == "raise-level" })]
		for _, entry := range schedule {
			needsLevel := slices.Contains([]string{"replace-member", "renew-certificates", "backup", "power-cut", "kill-supervisor", "unusable-directory"}, entry.Kind)
			if needsLevel && entry.Start < raise.Start {
				t.Errorf("seed %d: %+v precedes %+v", seed, entry, raise)
			}
		}
	}
}
