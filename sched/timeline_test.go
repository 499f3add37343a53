package sched

import (
	"slices"
	"testing"
)

// reserveGPUs books GPUs on one node for a job, from 100 s to 200 s.
func reserveGPUs(p *pass, id JobID, on NodeID, gpus uint32) *backfillReservation {
	q, s := queryAndShape(p.view, gang(id, 1, gpus, 100))
	r := p.backfill.newReservation(q, s, 100_000, []pick{{slot: p.view.nodes[on].slot}})
	p.timeline.insert(q, r)
	return r
}

func TestTheTimelineLeavesAJobWhatDelaysNoReservation(t *testing.T) {
	v := cluster(1, 8)
	p := v.beginPass(0, DefaultLimits())
	reserveGPUs(p, 5, 1, 6)
	for _, c := range []struct {
		name   string
		id     JobID
		start  Time
		limitS uint32
		gpus   int
	}{
		{"ends as the reservation starts", 6, 0, 100, 8},
		{"ends a second later", 6, 0, 101, 2},
		{"has no time limit", 6, 0, Unlimited, 2},
		{"starts during the reservation", 6, 199_000, 100, 2},
		{"starts as the reservation ends", 6, 200_000, 100, 8},
		{"is ahead in the queue", 4, 0, 101, 8},
	} {
		q, _ := queryAndShape(v, gang(c.id, 1, 1, c.limitS))
		if got := p.timeline.freeDuring(q, 0, 0, c.start).gpus; got != c.gpus {
			t.Errorf("a job that %s has %d GPUs, want %d", c.name, got, c.gpus)
		}
		if c.start > 0 {
			continue
		}
		free := p.fitter.ledger.free.capacityOf(0, 0)
		p.timeline.limitToBackfill(q, 0, 0, &free)
		if free.gpus != c.gpus {
			t.Errorf("a job that %s may backfill %d GPUs, want %d", c.name, free.gpus, c.gpus)
		}
	}
}

func TestAReservationDisplacesOnlyLaterOnesThatNoLongerFit(t *testing.T) {
	v := cluster(2, 8)
	p := v.beginPass(0, DefaultLimits())
	reserveGPUs(p, 8, 1, 6)
	stays := reserveGPUs(p, 9, 2, 4)
	first, second := reserveGPUs(p, 1, 1, 4), reserveGPUs(p, 2, 2, 4)
	if want := []*backfillReservation{first, second, stays}; !slices.Equal(v.backfill.reservations, want) {
		t.Errorf("%d reservations are left, want those of jobs 1, 2 and 9", len(v.backfill.reservations))
	}
}

func TestContestedSlotsFollowBookingsAndRemovals(t *testing.T) {
	v := cluster(3, 8)
	p := v.beginPass(0, DefaultLimits())
	long, _ := queryAndShape(v, gang(9, 1, 1, 101))
	short, _ := queryAndShape(v, gang(10, 1, 1, 100))
	check := func(q *query, slots, noGPU Mask) {
		t.Helper()
		if got := p.timeline.contested(q); !Mask(got.slots).Equal(slots) || !Mask(got.noGPU).Equal(noGPU) {
			t.Errorf("job %d: %+v, want slots %v and no GPUs on %v", q.job.ID, got, slots, noGPU)
		}
	}
	whole := reserveGPUs(p, 1, 1, 8)
	check(long, Mask{0b001}, Mask{0b001})
	reserveGPUs(p, 2, 3, 4)
	check(long, Mask{0b101}, Mask{0b001})
	check(short, nil, nil)
	p.timeline.remove(whole)
	check(long, Mask{0b100}, nil)
}

func TestTheEarliestStartSkipsAGapThatIsTooShort(t *testing.T) {
	v := cluster(1, 8)
	runs(v, 100, 40_000, Yield{}, 1)
	p := v.beginPass(0, DefaultLimits())
	reserveGPUs(p, 1, 1, 8)
	for limitS, want := range map[uint32]Time{60: 40_000, 61: 200_000} {
		byNode, byTask := gang(2, 1, 8, limitS), gang(2, 0, 0, limitS)
		byTask.Request = Request{Tasks: 8, GPUsPerTask: 1}
		for _, j := range []Job{byNode, byTask} { // They take different searches.
			q, s := queryAndShape(v, j)
			if got, _ := p.backfill.finder.earliest(q, s, v.idx.up); got != want {
				t.Errorf("%+v for %d s starts at %d, want %d", j.Request, limitS, got, want)
			}
		}
	}
}
