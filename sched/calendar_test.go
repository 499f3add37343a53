package sched

import (
	"slices"
	"strings"
	"testing"
)

const hour = Time(3_600_000)

func windowed(id JobID, nodes, limitS uint32, name string) Job {
	j := gang(id, nodes, 8, limitS)
	j.Windows, j.Windowed = []string{name}, true
	return j
}

func TestOthersHaveLeftWhenAReservationBegins(t *testing.T) {
	v := cluster(4, 8)
	v.SetWindows([]Window{{Name: "course", Spans: []Span{{hour, 2 * hour}}, Nodes: []NodeID{1, 2}}})
	v.SetJob(gang(1, 1, 8, 3600)) // Ends when it begins.
	v.SetJob(gang(2, 1, 8, 3601))
	v.SetJob(gang(3, 4, 8, 3600)) // Waits for the first two, and for the end of the reservation.
	v.SetJob(gang(4, 2, 8, 3601))
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 2 || d.Placements[1].Job != 2 || d.Placements[1].Groups[0].Nodes[0] < 3 {
		t.Fatalf("%+v", d.Placements)
	}
	if d.Reservations[0].Job != 3 || d.Reservations[0].Start != 2*hour {
		t.Errorf("%+v", d.Reservations)
	}
	start(v, d.Placements[0], hour)
	start(v, d.Placements[1], hour)
	if got := v.Plan(1, DefaultLimits()).Reason(3).Sentence; !strings.Contains(got, "reserved (course, from 1970-01-01 01:00:00 UTC)") {
		t.Errorf("%q", got)
	}
}

func TestJobsOfAReservationRunInItOnly(t *testing.T) {
	v := cluster(4, 8)
	v.SetWindows([]Window{{Name: "course", Spans: []Span{{hour, 2 * hour}, {25 * hour, 26 * hour}}, Nodes: []NodeID{1, 2}}})
	v.SetJob(windowed(1, 2, 3600, "course"))
	v.SetJob(windowed(2, 1, 3601, "course"))
	v.SetJob(windowed(3, 1, 60, "gone"))
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) > 0 {
		t.Fatalf("before it begins: %+v", d.Placements)
	}
	if r := d.Reason(1); r != (Reason{InReservation, "reservation course starts at 1970-01-01 01:00:00 UTC"}) {
		t.Errorf("%+v", r)
	}
	if r := d.Reason(3); r.Code != ReservationDeleted {
		t.Errorf("%+v", r)
	}
	if d.NextWake != hour || d.Reservations[0].Start != hour || !slices.Equal(d.Reservations[0].Nodes, []NodeID{1, 2}) {
		t.Errorf("%+v, wakes at %d", d.Reservations, d.NextWake)
	}
	d = v.Plan(hour, DefaultLimits())
	if len(d.Placements) != 1 || d.Placements[0].Window != "course" || !slices.Equal(d.Placements[0].Groups[0].Nodes, []NodeID{1, 2}) {
		t.Fatalf("%+v", d.Placements)
	}
	if r := d.Reason(2); r.Code != InReservation || !strings.Contains(r.Sentence, "asks for 1h0m1s; reservation course ends at") {
		t.Errorf("%+v", r)
	}
}

func TestAFlexibleReservationGivesOtherNodesAndTimesToo(t *testing.T) {
	v := cluster(3, 8)
	v.SetWindows([]Window{{Name: "course", Spans: []Span{{hour, 2 * hour}}, Nodes: []NodeID{1, 2}, Flex: true}})
	v.SetJob(windowed(1, 3, 7200, "course"))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 1 {
		t.Fatalf("%+v", d.Reason(1))
	}
}

func TestMaintenanceLetsNobodyIn(t *testing.T) {
	v := cluster(2, 8)
	v.SetWindows([]Window{
		{Name: "maint", Spans: []Span{{hour, 2 * hour}}, Nodes: []NodeID{1}, Maintenance: true},
		{Name: "course", Spans: []Span{{0, 9 * hour}}, Nodes: []NodeID{1, 2}},
	})
	v.SetJob(windowed(1, 1, 7200, "course"))
	v.SetJob(windowed(2, 1, 7200, "course"))
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 1 || d.Placements[0].Groups[0].Nodes[0] != 2 {
		t.Fatalf("%+v", d.Placements)
	}
}

func TestWhatAReservationLendsIsFreeForAllAndItsSparesAreNot(t *testing.T) {
	v := cluster(3, 8)
	w := Window{Name: "course", Spans: []Span{{0, 9 * hour}}, Nodes: []NodeID{1, 2, 3}, Lend: true, Spares: 1}
	v.SetWindows([]Window{w})
	v.SetJob(gang(1, 3, 8, 60))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 1 {
		t.Fatalf("nothing is lent: %+v", d.Reason(1))
	}
	v.RemoveJob(1)
	v.SetJob(windowed(2, 3, 60, "course"))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 0 {
		t.Fatalf("a spare was given away: %+v", d.Placements)
	}
	w.Lend = false
	v.SetWindows([]Window{w})
	v.RemoveJob(2)
	v.SetJob(gang(1, 3, 8, 60))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 0 {
		t.Fatalf("%+v", d.Placements)
	}
	magnetic := gang(3, 1, 8, 60)
	magnetic.Windows = []string{"course"}
	v.SetJob(magnetic)
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 1 || d.Placements[0].Window != "course" {
		t.Fatalf("%+v", d.Placements)
	}
}

func TestASpareIsPromisedToNobody(t *testing.T) {
	v := cluster(2, 8)
	v.SetWindows([]Window{{Name: "course", Spans: []Span{{0, 9 * hour}}, Nodes: []NodeID{1, 2}, Spares: 1}})
	v.SetJob(windowed(1, 1, 3600, "course"))
	v.SetJob(windowed(2, 1, 60, "course"))
	if f, _ := v.Forecast(0, DefaultLimits(), 2); f.Start != hour || f.Nodes[0] != 1 || !strings.Contains(f.Reason.Sentence, "kept free") {
		t.Errorf("%+v", f)
	}
}

func TestJobsStayAtHomeIfTheyCan(t *testing.T) {
	for _, lend := range []bool{false, true} {
		v, j := cluster(4, 8), windowed(1, 2, 60, "own")
		w := Window{Name: "own", Spans: []Span{{0, hour}}, Nodes: []NodeID{3, 4}, Flex: true}
		if lend {
			j, w.Nodes, w.Lend = gang(1, 2, 8, 60), []NodeID{1, 2}, true
		}
		j.Elements = 2
		v.SetWindows([]Window{w})
		v.SetJob(j)
		if got := v.Plan(1, DefaultLimits()).Placements; len(got) != 2 || !slices.Equal(flat(got[0].Groups), []NodeID{3, 4}) {
			t.Errorf("lend %t: %+v", lend, got)
		}
		j.Request.NodesMin, j.Request.NodesMax = 3, 3
		v.SetJob(j)
		if got := v.Plan(1, DefaultLimits()).Placements; len(got) != 1 || !slices.Equal(flat(got[0].Groups), []NodeID{1, 3, 4}) {
			t.Errorf("lend %t, too few: %+v", lend, got)
		}
	}
}
