package sched

import "testing"

func TestWhichBackfillReservationsAJobMustRespect(t *testing.T) {
	at := func(id JobID, start Time) *backfillReservation {
		return &backfillReservation{place: position{id: id}, start: start, class: &class{kind: "low"}}
	}
	ahead, own, behind, behindWithoutTime, firmBehind := at(1, 100), at(5, 100), at(9, 100), at(9, Never), at(9, 100)
	firmBehind.firm = true
	plain := &query{job: newJob(&Job{Preempts: []string{"low"}}), place: own.place}
	firm := *plain
	firm.firm = true
	withoutTheRight := &query{job: newJob(&Job{}), place: own.place, preempting: true}

	for _, c := range []struct {
		name string
		q    *query
		r    *backfillReservation
		want bool
	}{
		{"no reservation, one ahead", plain, ahead, true},
		{"no reservation, one behind", plain, behind, false},
		{"no reservation, a firm one behind", plain, firmBehind, true},
		{"a reservation, its own", plain.withOwn(own), own, false},
		{"a reservation, one behind", plain.withOwn(own), behind, true},
		{"a reservation, one behind without a start time", plain.withOwn(own), behindWithoutTime, false},
		{"firm, one ahead", &firm, ahead, false},
		{"firm, a firm one behind", &firm, firmBehind, true},
		{"preempting, a preemptible one ahead", plain.asPreemptor(), ahead, false},
		{"preempting without the right, one ahead", withoutTheRight, ahead, true},
	} {
		if got := c.q.mustRespect(c.r); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
