package sched

import (
	"slices"
	"strings"
	"testing"
)

// occupies starts a job on some devices of nodes; y says how it makes way for "high".
func occupies(v *View, id JobID, end Time, y *Yield, g Group) {
	if y != nil {
		y.Kinds = []string{"low"}
	}
	for _, id := range g.Nodes {
		n := v.nodes[id].Node
		n.LentCPUs = n.LentCPUs.with(n.UsedCPUs.inBoth(g.CPUs))
		n.UsedCPUs, n.UsedGPUs, n.UsedMemoryMB, n.Owners = n.UsedCPUs.with(g.CPUs), n.UsedGPUs.with(g.GPUs), n.UsedMemoryMB+g.MemoryMB, n.Owners+1
		v.SetNode(n)
	}
	v.SetClaim(Claim{Job: id, End: end, Groups: []Group{g}, Yields: y})
}

func highCPUs(id JobID, nodes, cpus uint32) Job {
	j := high(id, nodes, 3600)
	j.Request = Request{NodesMin: nodes, CPUsPerTask: cpus}
	return j
}

func TestAsFewAreSuspendedAsWillDoAndNoCPUIsLentTwice(t *testing.T) {
	v := cluster(2, 8)
	occupies(v, 1, 9*hour, &Yield{Suspends: true, Suspended: true}, Group{Nodes: []NodeID{1}, CPUs: upTo(64)})
	occupies(v, 2, 9*hour, &Yield{Suspends: true}, Group{Nodes: []NodeID{2}, CPUs: upTo(64)})
	for id := range JobID(5) {
		v.SetJob(highCPUs(10+id, 1, 32))
	}
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 4 || len(d.Preemptions) != 0 {
		t.Fatalf("%+v", d)
	}
	for i, p := range d.Placements {
		if !slices.Equal(p.Suspends, []JobID{JobID(1 + i/2)}) || p.Groups[0].CPUs.Overlaps(d.Placements[i^1].Groups[0].CPUs) {
			t.Errorf("%d: %+v", i, p)
		}
	}
}

func TestMemoryIsNotLent(t *testing.T) {
	v := cluster(1, 8)
	occupies(v, 1, hour, &Yield{Suspends: true}, Group{Nodes: []NodeID{1}, CPUs: upTo(64), MemoryMB: v.nodes[1].MemoryMB - 100})
	for memory, placed := range map[uint64]int{100: 1, 101: 0} {
		j := highCPUs(10, 1, 1)
		j.Request.MemoryPerNodeMB = memory
		v.SetJob(j)
		if d := v.Plan(0, DefaultLimits()); len(d.Placements) != placed || len(d.Preemptions) > 0 {
			t.Errorf("%d MiB: %+v", memory, d)
		}
	}
}

func TestLentCPUsAreFreeWhenBothHaveEnded(t *testing.T) {
	v := cluster(1, 8)
	occupies(v, 1, 3*hour, &Yield{Suspends: true, Suspended: true}, Group{Nodes: []NodeID{1}, CPUs: upTo(64)})
	occupies(v, 2, hour, nil, Group{Nodes: []NodeID{1}, CPUs: upTo(32)})
	v.SetJob(gang(10, 1, 1, 60))
	v.SetJob(gang(11, 1, 2, 60))
	if d := v.Plan(0, DefaultLimits()); len(d.Reservations) != 2 || d.Reservations[0].Start != 3*hour || d.Reservations[1].Start != 3*hour {
		t.Errorf("%+v", d)
	}
}

func TestASuspensionDelaysNoJobThatComesFirst(t *testing.T) {
	v := cluster(2, 8)
	occupies(v, 1, 2*hour, &Yield{Suspends: true}, Group{Nodes: []NodeID{1, 2}, CPUs: upTo(64)})
	first := gang(9, 1, 8, 60)
	first.Priority = 10
	v.SetJob(first)
	v.SetJob(highCPUs(10, 1, 1))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) > 0 {
		t.Errorf("%+v", d)
	}
}

func TestOneIsEndedAndThenAnotherSuspended(t *testing.T) {
	v := cluster(2, 8)
	occupies(v, 1, Never, &Yield{Suspends: true}, Group{Nodes: []NodeID{1}, CPUs: upTo(64)})
	runs(v, 2, Never, Yield{GraceS: 30}, 2)
	v.SetJob(high(10, 2, 3600))
	if d := v.Plan(1000, DefaultLimits()); len(d.Preemptions) != 1 || !slices.Equal(d.Preemptions[0].Victims, []JobID{2}) {
		t.Fatalf("%+v", d)
	}
	runs(v, 2, Never, Yield{GraceS: 30, For: 10}, 2)
	if d := v.Plan(2000, DefaultLimits()); len(d.Reservations) != 1 || d.Reservations[0].Start != 31_000 {
		t.Fatalf("while the first saves: %+v", d)
	}
	v.End(2)
	if d := v.Plan(9000, DefaultLimits()); len(d.Placements) != 1 || !slices.Equal(d.Placements[0].Suspends, []JobID{1}) {
		t.Fatalf("%+v", d)
	}
}

func TestTheEndOfAnExemptTimeIsForeseenAndWakesThePlanner(t *testing.T) {
	v := cluster(1, 8)
	runs(v, 1, 9*hour, Yield{From: 20_000, GraceS: 30}, 1)
	v.SetJob(high(10, 1, 60))
	f, d := v.Forecast(1000, DefaultLimits(), 10)
	if d.NextWake != 20_000 || len(d.Preemptions) > 0 {
		t.Fatalf("%+v", d)
	}
	if f.Start != 50_000 || !slices.Equal(f.Victims, []JobID{1}) {
		t.Errorf("%+v", f)
	}
	if d = v.Plan(d.NextWake, DefaultLimits()); len(d.Preemptions) != 1 {
		t.Errorf("then: %+v", d)
	}
}

// The job behind is promised the node for when the first has ended, which has no time limit: each used to leave it to the other.
func TestJobsOfTwoPartitionsDoNotWaitForEachOther(t *testing.T) {
	v := cluster(1, 8)
	v.SetPartitions([]Partition{{Name: "a", Nodes: []NodeID{1}}, {Name: "b", Nodes: []NodeID{1}}})
	runs(v, 1, hour, Yield{}, 1)
	first, second := gang(10, 1, 8, Unlimited), gang(11, 1, 8, 60)
	first.Partitions, second.Partitions = []string{"a"}, []string{"b"}
	v.SetJob(first)
	v.SetJob(second)
	v.Plan(0, DefaultLimits())
	v.End(1)
	if d := v.Plan(hour, DefaultLimits()); len(d.Placements) != 1 || d.Placements[0].Job != 10 {
		t.Errorf("%+v", d)
	}
}

func TestAJobThatNeverFitsBetweenReservationsIsToldSoAndBlocksNobody(t *testing.T) {
	v := cluster(2, 8)
	daily := Window{Name: "daily", Nodes: []NodeID{1}, Recurs: true}
	for day := range Time(14) {
		daily.Spans = append(daily.Spans, Span{(24*day + 5) * hour, (24*day + 6) * hour})
	}
	v.SetWindows([]Window{daily})
	v.SetJob(gang(1, 2, 8, 24*3600))
	v.SetJob(gang(2, 2, 8, 23*3600))
	v.SetJob(gang(3, 1, 8, 24*3600))
	d := v.Plan(0, DefaultLimits())
	if r := d.Reason(1); r.Code != NodeNotAvail || !strings.Contains(r.Sentence, "daily begins or recurs after at most 23h") {
		t.Errorf("%+v", r)
	}
	obstacles := v.Obstacles(0, 1, nil)
	if i := slices.IndexFunc(obstacles, func(o Obstacle) bool { return strings.Contains(o.Sentence, "daily") }); i < 0 || obstacles[i].Free != Never {
		t.Errorf("its node never becomes free for long enough: %+v", obstacles)
	}
	if r := d.Reservations; len(r) != 2 || r[0].Job != 2 || r[0].Start != 6*hour || r[1].Start != 29*hour || r[1].Nodes[0] != 2 {
		t.Errorf("%+v", r)
	}
	drawn := gang(1, 2, 8, 24*3600) // It might run in that reservation, if it were shorter.
	drawn.Windows = []string{"daily"}
	v.SetJob(drawn)
	v.SetJob(gang(4, 1, 8, 60))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 1 {
		t.Errorf("behind it: %+v", d)
	}
}
