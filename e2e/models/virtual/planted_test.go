//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted: run `make test-planted`.

package virtual

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/sched/control"
)

// plantedSeeds is how many days a planted bug may stay unnoticed. Most show on the first day; a restart just after a torn save is rare.
const plantedSeeds = 24

// TestPlantedBugsAreNoticed plants one bug after the other: each must make a day fail, and for the right reason. A bug that stays
// unnoticed shows that the checks prove nothing.
func TestPlantedBugsAreNoticed(t *testing.T) {
	for _, c := range []struct {
		name string
		bugs bugs
		// words, one of which the violation must contain.
		words []string
	}{
		{"skip the request-id check", bugs{fsm: fsm.Faults{SkipRequestIDs: true}}, []string{"G1"}},
		{"ignore the fence", bugs{fsm: fsm.Faults{IgnoreFence: true}}, []string{"G2", "invariants"}},
		{"start before the old attempt is accounted for", bugs{fsm: fsm.Faults{StartUnaccounted: true}, hasty: true}, []string{"G2", "invariants"}},
		{"start before every node is prepared", bugs{control: control.Faults{StartUnprepared: true}}, []string{"G5"}},
		{"grant a lease without a committed entry", bugs{grantUncommitted: true}, []string{"G2", "a lease was granted"}},
		{"answer a Sync below the agent's revision", bugs{answerBelowSeen: true}, []string{"was answered at revision"}},
		{"resume from a torn checkpoint", bugs{fsm: fsm.Faults{ResumeTorn: true}}, []string{"G4"}},
		{"take checkpoints of dead attempts", bugs{fsm: fsm.Faults{AcceptAccounted: true}}, []string{"G4"}},
		{"go on though another job has the CPUs", bugs{fsm: fsm.Faults{ResumeEarly: true}}, []string{"G2", "invariants"}},
		{"start beside a job that was not stopped", bugs{neverStop: true}, []string{"G2"}},
		{"apply unknown as no-op", bugs{fsm: fsm.Faults{UnknownIsNoOp: true}, unknownAt: 300}, []string{"G8: at index"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for seed := uint64(1); seed <= plantedSeeds; seed++ {
				s := newSim(seed, c.bugs)
				s.dusk = 8 * time.Hour
				err := s.run()
				if err == nil {
					continue
				}
				for _, word := range c.words {
					if strings.Contains(err.Error(), word) {
						t.Logf("seed %d, after %v: %v", seed, s.now, err)
						return
					}
				}
				if strings.HasPrefix(err.Error(), "liveness") {
					continue // On this day it only got jobs stuck; another must show the broken guarantee.
				}
				t.Fatalf("seed %d, after %v: it was noticed for another reason than %q: %v", seed, s.now, c.words, err)
			}
			t.Errorf("%d days did not notice it", plantedSeeds)
		})
	}
}

func TestPlantedBugsOfSlotsAndLocalCheckpointsAreNoticed(t *testing.T) {
	for comment, violation := range map[string]string{"planted-early-group": "G2: slot", "planted-any-local-set": "local sets"} {
		t.Run(comment, func(t *testing.T) {
			t.Parallel()
			var err error
			for seed := uint64(1); seed <= plantedSeeds && err == nil; seed++ {
				err = membershipDay(seed, bugs{comment: comment}).run()
			}
			if err == nil || !strings.Contains(err.Error(), violation) {
				t.Errorf("%d days noticed %v", plantedSeeds, err)
			}
		})
	}
}

func TestPlantedBugsOfRollbacksAreNoticed(t *testing.T) {
	for comment, violation := range map[string]string{
		// A start from another step than the rollback's is held, so the bug shows as a hold without a cause.
		"planted-no-rollback":           "is held for want of a checkpoint",
		"planted-local-undoes-rollback": "local sets",
	} {
		t.Run(comment, func(t *testing.T) {
			t.Parallel()
			var err error
			for seed := uint64(1); seed <= plantedSeeds && err == nil; seed++ {
				err = steeringDay(seed, bugs{comment: comment}).run()
			}
			if err == nil || !strings.Contains(err.Error(), violation) {
				t.Errorf("%d days noticed %v", plantedSeeds, err)
			}
		})
	}
}

func TestPlantedBugsOfRolesAreNoticed(t *testing.T) {
	for comment, violation := range map[string]string{
		"planted-wide-restart": "scope:", "planted-probe-restarts": "scope:", "planted-stale-address": "lookup:", "planted-no-extra": "availability:",
		"planted-no-grace": "grace:", "planted-keep-bad": "program:", "planted-no-release": "convergence:",
	} {
		t.Run(comment, func(t *testing.T) {
			t.Parallel()
			var err error
			for seed := uint64(1); seed <= plantedSeeds; seed++ { // A bug may break another property first.
				if err = roleDay(seed, bugs{comment: comment}).run(); err != nil && strings.HasPrefix(err.Error(), violation) {
					return
				}
			}
			t.Errorf("%d days did not notice it; the last ended with %v", plantedSeeds, err)
		})
	}
}

func TestPlantedBugsOfRetentionAreNoticed(t *testing.T) {
	for _, comment := range []string{"planted-prune-sound", "planted-stale-loss"} {
		if err := divergenceDay(1, bugs{comment: comment}).run(); err == nil || !strings.Contains(err.Error(), "G9") {
			t.Errorf("%s: the day noticed %v", comment, err)
		}
	}
}

func TestPlantedBugsOfFenceDelaysAreNoticed(t *testing.T) {
	for _, comment := range []string{"planted-no-delay", "planted-no-late-extension"} {
		var err error
		for seed := uint64(1); seed <= plantedSeeds && err == nil; seed++ {
			err = dayWithLongFaults(seed, bugs{comment: comment}).run()
		}
		if err == nil || !strings.Contains(err.Error(), "G2") {
			t.Errorf("%s: %d days noticed %v", comment, plantedSeeds, err)
		}
	}
}

// TestPlantedBugsAreNoticedOverRaft plants bugs in the real duties of the leader.
func TestPlantedBugsAreNoticedOverRaft(t *testing.T) {
	for _, c := range []struct {
		name, word string
		faults     control.Faults
	}{
		{"grant a lease without a committed entry", "a lease was granted", control.Faults{GrantWithoutCommit: true}},
		{"start before every node is prepared", "G5", control.Faults{StartUnprepared: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := errors.New("nothing")
			for seed := uint64(1); seed <= plantedSeeds; seed++ {
				if _, err = runRaft(t, seed, c.faults); err != nil {
					break
				}
			}
			if err == nil || !strings.Contains(err.Error(), c.word) {
				t.Errorf("%d runs noticed %v", plantedSeeds, err)
			}
		})
	}
}
