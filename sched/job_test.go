package sched

import (
	"maps"
	"reflect"
	"runtime"
	"slices"
	"testing"
)

func TestTheViewKeepsEveryFieldOfAJob(t *testing.T) {
	jobs := []Job{{Keep: &Keep{Partition: "main"}}}
	for _, variant := range fieldVariants(t, reflect.TypeFor[Job](), map[string]bool{"Keep": true}, 2) {
		jobs = append(jobs, variant.value.Interface().(Job))
	}
	for _, want := range jobs {
		v := NewView()
		v.SetJob(Job{ID: 99}) // A class that the job must not take its requirements from.
		v.SetJob(Job{ID: want.ID})
		v.SetJob(want)
		if got := v.jobs[want.ID].export(); !reflect.DeepEqual(got, want) {
			t.Errorf("the view has %+v, want %+v", got, want)
		}
	}
}

func liveHeap() int {
	runtime.GC()
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestJobsOfAClassShareTheirRequirements(t *testing.T) {
	const jobs = 20_000
	v := cluster(1, 8)
	before := liveHeap()
	for id := JobID(1); id <= jobs; id++ {
		j := gang(id, 1, 8, 60+uint32(id%50))
		j.Draws = []Draw{{Quota: "account"}, {Quota: "user"}}
		v.SetJob(j)
	}
	perJob := (liveHeap() - before) / jobs
	runtime.KeepAlive(v)
	if perJob > 250 {
		t.Errorf("a pending job takes %d bytes, want at most 250", perJob)
	}
}

func TestCompactReleasesRemovedJobsAndChangesNoDecision(t *testing.T) {
	for seed := range seedCount(100) {
		plain, compacted := cluster(3, 8), cluster(3, 8)
		for _, v := range []*View{plain, compacted} {
			r := seeded(seed)
			for range 300 {
				crowd(v, r, 1000)
				if v == compacted {
					v.Compact()
				}
			}
		}
		jobs := len(compacted.jobs)
		if len(compacted.loose) > jobs || len(compacted.timed) > jobs || len(compacted.order.ranked) != len(compacted.classes) {
			t.Fatalf("seed %d: %d jobs in %d classes, but %d loose jobs, %d timers and %d ranked classes",
				seed, jobs, len(compacted.classes), len(compacted.loose), len(compacted.timed), len(compacted.order.ranked))
		}
		for now := Time(1000); now <= 1100; now += 25 {
			want, got := plain.Plan(now, DefaultLimits()), compacted.Plan(now, DefaultLimits())
			wantReasons, _ := want.Changes(100)
			gotReasons, _ := got.Changes(100)
			samePlan := reflect.DeepEqual(got.Placements, want.Placements) && reflect.DeepEqual(got.Reservations, want.Reservations)
			if !samePlan || got.NextWake != want.NextWake || !maps.Equal(gotReasons, wantReasons) {
				t.Fatalf("seed %d at %d: decided %+v, without Compact %+v", seed, now, got, want)
			}
		}
	}
}

func TestChangesAreThoseOfTheLowestIDsInWhateverOrderJobsCame(t *testing.T) {
	const jobs, limit = 500, 7
	v := cluster(1, 8)
	for _, i := range seeded(1).Perm(jobs) {
		j := gang(JobID(i+1), 1, 8, 60)
		j.Held = 1
		v.SetJob(j)
	}
	d := v.Plan(0, DefaultLimits())
	for next := JobID(1); next <= jobs; {
		changes, more := d.Changes(limit)
		if len(changes) != min(limit, int(jobs-next+1)) {
			t.Fatalf("%d changes from job %d on", len(changes), next)
		}
		for _, id := range slices.Sorted(maps.Keys(changes)) {
			if id != next {
				t.Fatalf("job %d comes before job %d", id, next)
			}
			j := v.jobs[id].export()
			j.Shown = changes[id]
			v.SetJob(j)
			next++
		}
		if more != (next <= jobs) {
			t.Fatalf("before job %d: more is %v", next, more)
		}
	}
}
