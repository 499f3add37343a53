//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted: run `make test-planted`.

package fsm

import (
	"testing"
)

// Each planted bug must be noticed by the walks: otherwise they prove nothing about the guarantee.
func TestPlantedBugsAreFound(t *testing.T) {
	for name, faults := range map[string]Faults{
		"a request id is not checked (G1)":                    {SkipRequestIDs: true},
		"a fence is ignored (G2)":                             {IgnoreFence: true},
		"an attempt starts before the last is accounted (G2)": {StartUnaccounted: true},
		"steps share devices":                                 {StepsShareDevices: true},
		"an unusable device is placed":                        {PlaceUnusable: true},
		"checks drain without limit":                          {DrainWithoutLimit: true},
		"a checkpoint of a dead attempt is entered (G4)":      {AcceptAccounted: true},
		"a torn checkpoint is resumed from (G4)":              {ResumeTorn: true},
		"a kept device is given away (G2)":                    {GiveKept: true},
		"outputs of a failed attempt are the job's":           {KeepFailedOutputs: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range int64(walks) {
				if _, err := compareWithTwin(t, seed, steps, WithFaults(faults)); err != nil {
					t.Logf("found with seed %d: %.200s", seed, err.Error())
					return
				}
			}
			t.Error("nobody noticed")
		})
	}
}

// The invariants alone, without the twin, must see two owners and two attempts: that is how whole-system tests find them.
func TestInvariantsSeePlantedBugs(t *testing.T) {
	for name, faults := range map[string]Faults{
		"an attempt starts before the last is accounted (G2)": {StartUnaccounted: true},
		"a kept device is given away (G2)":                    {GiveKept: true},
		"steps share devices":                                 {StepsShareDevices: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range int64(walks) {
				w := newWalk(t, seed, WithFaults(faults))
				for range steps {
					cmd, _ := w.next()
					w.entry(cmd)
					// The walk offers attempts after the last only for pending jobs: offer them for all.
					if a := w.someAttempt(); a != nil {
						place := w.placing()
						place.JobId, place.Attempt, place.PlacementNumber = a.JobId, w.m.s.Job(a.JobId).Status.Attempt+1, 1
						w.do(member, place)
					}
					if err := CheckInvariants(w.m.Publish()); err != nil {
						t.Logf("found with seed %d: %v", seed, err)
						return
					}
				}
			}
			t.Error("nobody noticed")
		})
	}
}

func TestPlantedBugsOfQuotasAreFound(t *testing.T) {
	for name, faults := range map[string]Faults{
		"limits are not kept when jobs are placed": {IgnoreQuotas: true},
		"an attempt is charged twice":              {ChargeTwice: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range int64(walks) {
				if err := limitedWalk(t, seed, map[string]int{}, WithFaults(faults)); err != nil {
					t.Logf("%.300s", err)
					return
				}
			}
			t.Error("nobody noticed")
		})
	}
}

func TestPlantedBugsOfArraysAreFound(t *testing.T) {
	for name, faults := range map[string]Faults{
		"an element runs twice": {KeepPlacedElements: true}, "too many at a time": {IgnoreThrottle: true}, "nobody waits": {IgnoreDependencies: true},
	} {
		found := error(nil)
		for seed := int64(0); seed < 30 && found == nil; seed++ {
			found = walkArrays(t, seed, 100, faults)
		}
		if found == nil {
			t.Errorf("%s: nothing was found", name)
		}
	}
}

func TestPlantedNoOpIsFound(t *testing.T) {
	noticed := 0
	for name := range stoppingEntries(t, newRig(t)) {
		r := newRig(t, WithFaults(Faults{UnknownIsNoOp: true}))
		r.boot()
		if _, err := r.m.Apply(r.index+1, 1, stoppingEntries(t, r)[name]); err == nil {
			noticed++
		}
	}
	if noticed == 0 {
		t.Error("the test of unknown entries would not notice that they are applied as no-ops")
	}
}

func TestEndingOnSilenceIsSeen(t *testing.T) {
	r, job, _ := silentNode(t, WithFaults(Faults{EndOnSilence: true}))
	if goesOn(r.status(job)) == "" {
		t.Error("the planted bug does not show")
	}
}

func TestPreemptingInVainIsSeen(t *testing.T) {
	if wrong := walkPreemption(t, 1, Faults{PreemptInVain: true}); wrong == "" {
		t.Error("the planted bug was not seen: jobs are ended in vain")
	}
}

func TestIgnoringReservationsIsSeen(t *testing.T) {
	if wrong := walkReservations(t, 1, Faults{IgnoreReservations: true}); wrong == "" {
		t.Error("the planted bug was not seen: reservations are ignored")
	}
}

func TestResumingFromADeadAttemptIsSeen(t *testing.T) {
	if zombie(t, WithFaults(Faults{AcceptAccounted: true})) == "" {
		t.Error("the planted bug does not show")
	}
}

func TestResumingFromATornCheckpointIsSeen(t *testing.T) {
	if torn(t, WithFaults(Faults{ResumeTorn: true})) == 200 {
		t.Error("the planted bug does not show")
	}
}

func TestResumingBeforeTheLastBorrowerHasLeftIsSeen(t *testing.T) {
	r, _, _ := oneOfTwoBorrowersLeft(t, WithFaults(Faults{ResumeEarly: true}))
	if CheckInvariants(r.m.Publish()) == nil {
		t.Error("the planted bug does not show")
	}
}
