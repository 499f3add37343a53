package sched

import (
	"maps"
	"slices"
	"testing"
)

// runs starts a job on whole nodes that makes way for "high".
func runs(v *View, id JobID, end Time, y Yield, nodes ...NodeID) {
	y.Kinds = []string{"low"}
	g := Group{Nodes: nodes, CPUs: upTo(64), GPUs: Mask{255}, Tasks: 1}
	for _, n := range nodes {
		node := v.nodes[n].Node
		node.UsedCPUs, node.UsedGPUs, node.Owners = g.CPUs, g.GPUs, 1
		v.SetNode(node)
	}
	v.SetClaim(Claim{Job: id, End: end, Groups: []Group{g}, Yields: &y})
}

func high(id JobID, nodes, limitS uint32) Job {
	j := gang(id, nodes, 8, limitS)
	j.Preempts, j.PreemptS, j.Priority = []string{"low"}, 1_000_000, 9
	return j
}

func TestThoseWithTheLeastToLoseMakeWay(t *testing.T) {
	v := cluster(4, 8)
	now := 100 * hour
	runs(v, 1, Never, Yield{SavedAt: now - 600_000, GraceS: 30}, 1)
	runs(v, 2, Never, Yield{SavedAt: now - 60_000, GraceS: 30}, 2, 3)
	runs(v, 3, Never, Yield{SavedAt: now - 60_000, Cancelled: true, Started: now - 2*hour, GraceS: 30}, 4)
	v.SetJob(high(10, 1, 3600))
	d := v.Plan(now, DefaultLimits())
	if len(d.Preemptions) != 1 || !slices.Equal(d.Preemptions[0].Victims, []JobID{2}) {
		t.Fatalf("%+v", d.Preemptions)
	}
	// They were told. Its nodes are the job's, though another one with a higher priority waits, and nobody else makes way for it.
	runs(v, 2, Never, Yield{SavedAt: now - 60_000, GraceS: 30, For: 10}, 2, 3)
	first := gang(11, 2, 8, 3600)
	first.Priority = 10
	v.SetJob(first)
	d = v.Plan(now+1000, DefaultLimits())
	if len(d.Preemptions)+len(d.Placements) != 0 {
		t.Fatalf("again: %+v", d)
	}
	for _, id := range []NodeID{2, 3} {
		n := v.nodes[id].Node
		n.UsedCPUs, n.UsedGPUs, n.Owners = nil, nil, 0
		v.SetNode(n)
	}
	v.RemoveClaim(2)
	d = v.Plan(now+20_000, DefaultLimits())
	if len(d.Placements) != 1 || d.Placements[0].Job != 10 {
		t.Fatalf("%+v", d.Placements)
	}
}

func TestANewLeaderKeepsWhatIsFreedForAJob(t *testing.T) {
	v := cluster(2, 8)
	now := 100 * hour
	runs(v, 1, Never, Yield{SavedAt: now, GraceS: 30, For: 10}, 1)
	v.SetJob(high(10, 2, 3600))
	first := gang(11, 1, 8, 3600)
	first.Priority = 10
	v.SetJob(first)
	if d := v.Plan(now, DefaultLimits()); len(d.Placements)+len(d.Preemptions) != 0 || d.Reservations[0].Job != 11 || d.Reservations[1].Job != 10 {
		t.Fatalf("%+v", d)
	}
}

func TestNobodyMakesWayWhereAMomentWillDo(t *testing.T) {
	now := 100 * hour
	for name, c := range map[string]struct {
		end  Time
		y    Yield
		j    func(*Job)
		want int
	}{
		"makes way":                {end: Never, want: 1},
		"ends within its grace":    {end: now + 29_000},
		"is exempt still":          {end: Never, y: Yield{From: now + 1}},
		"loses more than is left":  {end: Never, j: func(j *Job) { j.PreemptS = 8*restartCostS - 1 }},
		"loses just what is left":  {end: Never, j: func(j *Job) { j.PreemptS = 8 * restartCostS }, want: 1},
		"is of another kind":       {end: Never, j: func(j *Job) { j.Preempts = []string{"lower"} }},
		"makes way for another":    {end: Never, y: Yield{For: 77}},
		"would not suffice anyway": {end: Never, j: func(j *Job) { j.Request.NodesMin = 2 }},
	} {
		v := cluster(2, 8)
		c.y.GraceS, c.y.SavedAt = 30, now-10_000
		runs(v, 1, c.end, c.y, 1)
		v.SetJob(gang(2, 1, 8, Unlimited))
		start(v, v.Plan(now, DefaultLimits()).Placements[0], Never)
		j := high(10, 1, 3600)
		if c.j != nil {
			c.j(&j)
		}
		v.SetJob(j)
		if d := v.Plan(now, DefaultLimits()); len(d.Preemptions) != c.want {
			t.Errorf("%s: %+v", name, d.Preemptions)
		}
	}
}

// Where a job's way is freed it fits then, it would not without the end of any one of them, and they lose no more than is left.
func TestVictimsSufficeAndAllAreNeeded(t *testing.T) {
	found := 0
	for seed := range seedCount(800) {
		r := seeded(seed)
		w := plain(r)
		now := 100 * hour
		for range 4 {
			for _, p := range w.view(r).Plan(now, DefaultLimits()).Placements {
				if err := w.apply(p, now); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, id := range slices.Sorted(maps.Keys(w.claims)) {
			c := w.claims[id]
			c.End, c.Yields = now+hour, &Yield{Kinds: []string{"low"}, SavedAt: now - Time(r.IntN(100_000)), GraceS: r.Uint32N(20)}
			w.claims[id] = c
		}
		w.jobs = map[JobID]Job{}
		j := simple(r, randomJob(r, 900, len(w.nodes)))
		j.Preempts, j.PreemptS = []string{"low"}, r.Uint64N(200)
		w.jobs[900] = j
		d := w.view(r).Plan(now, DefaultLimits())
		for _, made := range d.Preemptions {
			found++
			if !fitsWithout(w, j, made.Victims, now) {
				t.Fatalf("seed %d: the end of %v is not enough for %+v", seed, made.Victims, j)
			}
			lost := uint64(0)
			for i, id := range made.Victims {
				if fitsWithout(w, j, slices.Delete(slices.Clone(made.Victims), i, i+1), now) {
					t.Fatalf("seed %d: job %d ends for nothing", seed, id)
				}
				for _, g := range w.claims[id].Groups {
					lost += uint64(len(g.Nodes)*g.GPUs.Count()) * uint64((now-w.claims[id].Yields.SavedAt)/1000)
				}
			}
			if lost > j.PreemptS {
				t.Fatalf("seed %d: %d GPU-seconds lost of %d", seed, lost, j.PreemptS)
			}
		}
	}
	t.Logf("%d times somebody made way", found)
	if found < 100 {
		t.Fatal("the random worlds do not reach what they are for")
	}
}

func fitsWithout(w *world, j Job, victims []JobID, now Time) bool {
	left := *w
	left.claims = maps.Clone(w.claims)
	for _, id := range victims {
		delete(left.claims, id)
	}
	return left.during(nil, now, endOf(now, j.TimeLimitS)).possible(j, &w.partitions[0])
}

// Who can begin again goes before who is ended for good, if neither has done much yet.
func TestWhoCanBeginAgainGoesFirst(t *testing.T) {
	v := cluster(2, 8)
	now := Time(1_000_000)
	runs(v, 1, Never, Yield{SavedAt: now - 5000, Started: now - 5000}, 1)
	runs(v, 2, Never, Yield{SavedAt: now - 1000, Started: now - 1000, Cancelled: true}, 2)
	j := gang(9, 1, 8, 3600)
	j.Preempts, j.PreemptS = []string{"low"}, 1<<40
	v.SetJob(j)
	d := v.Plan(now, DefaultLimits())
	if len(d.Preemptions) != 1 || !slices.Equal(d.Preemptions[0].Victims, []JobID{1}) {
		t.Errorf("%+v", d.Preemptions)
	}
}

func TestAQuotaIsKeptForTheJobForWhichWayIsMade(t *testing.T) {
	v := cluster(4, 8)
	for id := range JobID(3) {
		runs(v, id+1, Never, Yield{GraceS: 30}, NodeID(id+1))
	}
	v.SetQuota(Quota{Name: "q", Code: ArrayLimit, Most: Use{Jobs: 1, Nodes: NoLimit, CPUs: NoLimit, GPUs: NoLimit, MemoryMB: NoLimit, GPUSeconds: NoLimit, CPUSeconds: NoLimit}})
	for _, j := range []Job{high(10, 1, 60), high(11, 1, 60), high(12, 1, 90), gang(13, 1, 8, 60)} {
		if j.Draws = []Draw{{Quota: "q"}}; j.PreemptS > 0 {
			j.Request.Exclude = []string{v.nodes[4].Name}
		}
		v.SetJob(j)
	}
	d := v.Plan(1000, DefaultLimits())
	if len(d.Preemptions) != 1 || len(d.Placements) > 0 {
		t.Fatalf("%+v", d)
	}
	victim := d.Preemptions[0].Victims[0]
	runs(v, victim, Never, Yield{GraceS: 30, For: 10}, NodeID(victim))
	v.Recall(&Memory{}) // as for a new leader
	if d = v.Plan(2000, DefaultLimits()); len(d.Preemptions)+len(d.Placements) > 0 {
		t.Errorf("during the grace: %+v", d)
	}
}

// BenchmarkMakingWay is the pass that looks for victims on 10,000 full nodes: for a gang of 64 now, for one later, and for an array.
func BenchmarkMakingWay(b *testing.B) {
	for name, c := range map[string]struct {
		from            Time
		nodes, elements uint32
	}{"now": {0, 64, 1}, "later": {hour, 64, 1}, "array": {0, 1, 1000}} {
		b.Run(name, func(b *testing.B) {
			v := cluster(10_000, 8)
			for id := range JobID(10_000) {
				runs(v, id+1, 9*hour+Time(id)*1000, Yield{From: c.from, GraceS: 30}, NodeID(id+1))
			}
			j := high(20_000, c.nodes, 3600)
			j.Elements = c.elements
			for b.Loop() {
				if f := v.Try(1000, DefaultLimits(), j); len(f.Victims) == 0 {
					b.Fatalf("%+v", f)
				}
			}
		})
	}
}
