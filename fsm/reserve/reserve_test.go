package reserve

import (
	"math/rand"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// monday is a Monday, 08:00 UTC.
var monday = time.Date(2026, 12, 21, 8, 0, 0, 0, time.UTC).Unix()

func at(begin, length int64, again apiv1.Recurrence) *apiv1.Reservation {
	return &apiv1.Reservation{StartTime: &timestamppb.Timestamp{Seconds: begin}, EndTime: &timestamppb.Timestamp{Seconds: begin + length}, Recurrence: again}
}

// holds is the slow twin: it walks from the first time, period by period.
func holds(r *apiv1.Reservation, moment int64) bool {
	s := First(r)
	for s.Begin <= moment {
		if moment < s.End && (s == First(r) || Falls(r, s.Begin)) {
			return true
		}
		if Period(r) == 0 {
			return false
		}
		s.Begin, s.End = s.Begin+Period(r), s.End+Period(r)
	}
	return false
}

// What the arithmetic says of times that come again is what walking through them says.
func TestTimesAreThoseOfASlowTwin(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	some := func() *apiv1.Reservation {
		for {
			r := at(monday+rng.Int63n(14*24)*hour, (1+rng.Int63n(24))*hour, apiv1.Recurrence(rng.Intn(6)))
			r.UtcOffsetS = int32(rng.Intn(25)-12) * int32(hour)
			if Falls(r, First(r).Begin) && (Period(r) == 0 || First(r).End-First(r).Begin <= Period(r)) {
				return r
			}
		}
	}
	for range 3000 {
		a, b := some(), some()
		now := monday + rng.Int63n(20*24)*hour
		run := Span{now, now + (1+rng.Int63n(100))*hour}
		meets, clash := false, false
		for moment := now; moment < now+40*day; moment += hour {
			meets = meets || moment < run.End && holds(a, moment)
			clash = clash || holds(a, moment) && holds(b, moment)
		}
		if Meets(a, run) != meets {
			t.Fatalf("%v meets %v: %v, the twin says %v", a, run, !meets, meets)
		}
		if Clash(a, b, now) != clash || Clash(b, a, now) != clash {
			t.Fatalf("%v and %v after %v: the twin says %v", a, b, now, clash)
		}
		for _, s := range Spans(a, run) {
			if !holds(a, s.Begin) || holds(a, s.Begin-1) && Period(a) != hour && First(a).End-First(a).Begin < Period(a) || !s.Meets(run) {
				t.Fatalf("%v has no time %v in %v", a, s, run)
			}
		}
	}
}

func TestWhoMayUseAReservation(t *testing.T) {
	alice := Job{User: "alice", Accounts: []string{"physics", "root"}, Qos: "high"}
	for i, c := range []struct {
		r    *apiv1.Reservation
		want bool
	}{
		{&apiv1.Reservation{}, false},
		{&apiv1.Reservation{Users: []string{"bob", "alice"}}, true},
		{&apiv1.Reservation{Accounts: []string{"root"}}, true},
		{&apiv1.Reservation{Users: []string{"alice"}, Accounts: []string{"biology"}}, false},
		{&apiv1.Reservation{Qos: []string{"high"}, Accounts: []string{"physics"}}, true},
		{&apiv1.Reservation{Users: []string{"alice"}, Maintenance: true}, true},
		{&apiv1.Reservation{Maintenance: true}, false},
	} {
		if got := Allows(c.r, alice); got != c.want {
			t.Errorf("case %d: %v", i, got)
		}
	}
}
