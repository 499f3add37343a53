//go:build planted

// This test needs the overlay of e2e/controllers/chaos/planted: run `make test-planted`.

package site

import "testing"

func TestAPlantedBugBreaksEachClauseOfTheGuarantee(t *testing.T) {
	for bug, broken := range map[string]clause{"restart like a new job": restarts, "nobody is told": tells, "hidden cap": keepsTime} {
		t.Run(bug, func(t *testing.T) {
			t.Setenv("PLANTED_RUNS", bug)
			defer func(before string) { *onlyClause = before }(*onlyClause)
			*onlyClause = string(broken)
			for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
				if w := liveTwoMonths(t, uint64(seed)); w.violation != nil {
					t.Logf("seed %d: %s", seed, w.violation.summary)
					return
				}
			}
			t.Errorf("no seed violates the clause %q", broken)
		})
	}
}
