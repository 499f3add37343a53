package sched

import (
	"slices"
	"testing"
)

func idsOf(victims []victim) (ids []JobID) {
	for _, v := range victims {
		ids = append(ids, v.Job)
	}
	return ids
}

func TestCandidateVictimsComeCheapestFirstAndWithinTheJobsRights(t *testing.T) {
	const now = 1_000_000
	v := cluster(5, 8)
	runs(v, 101, Never, Yield{SavedAt: now - 500_000}, 1)
	runs(v, 102, Never, Yield{SavedAt: now - 100_000}, 2)
	runs(v, 103, Never, Yield{SavedAt: now, Cancelled: true}, 3) // It loses all its work: 8,000 GPU-seconds.
	runs(v, 104, Never, Yield{SavedAt: now, From: now + 1}, 4)
	runs(v, 105, Never, Yield{SavedAt: now, For: 77}, 5)
	search := v.beginPass(now, DefaultLimits()).preemptor.victims
	check := func(j Job, at Time, want ...JobID) {
		t.Helper()
		q, _ := queryAndShape(v, j)
		if got := idsOf(search.terminable(q, at)); !slices.Equal(got, want) {
			t.Errorf("job %d at %d may end %v, want %v", j.ID, at, got, want)
		}
	}
	poor, other := high(2, 1, 60), high(3, 1, 60)
	poor.PreemptS, other.Preempts = 7999, []string{"other"}
	check(high(1, 1, 60), now, 102, 101, 103)
	check(high(1, 1, 60), now+1, 104, 102, 101, 103)
	check(poor, now, 102, 101)
	check(other, now)
	search.take(search.all()[1:2])
	check(high(1, 1, 60), now, 101, 103)
}

func TestACheapVictimIsSparedIfADearOneIsNeededAnyway(t *testing.T) {
	v := cluster(4, 8)
	runs(v, 101, Never, Yield{}, 1)
	runs(v, 102, Never, Yield{}, 2, 3, 4)
	search := v.beginPass(1000, DefaultLimits()).preemptor.victims
	for nodes, want := range map[uint32][]JobID{1: {101}, 2: {102}, 4: {101, 102}} {
		q, s := queryAndShape(v, high(JobID(nodes), nodes, 60))
		victims, picks := search.choose(q, s, 2000, search.terminable(q, 1000))
		if got := idsOf(victims); !slices.Equal(got, want) || len(picks) != int(nodes) {
			t.Errorf("for %d nodes: victims %v and nodes %v, want victims %v", nodes, got, nodesOf(v, picks), want)
		}
	}
}
