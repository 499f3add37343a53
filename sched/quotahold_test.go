package sched

import (
	"maps"
	"slices"
	"testing"
)

// budgeted is a cluster with an account that may have some GPUs, and a licence of 4 units.
type budgeted struct {
	*View
	t    *testing.T
	w    *world
	gpus uint64
	now  Time
}

func newBudgeted(t *testing.T, nodes int, gpus uint64) *budgeted {
	b := &budgeted{View: cluster(nodes, 8), t: t, gpus: gpus, now: 1000, w: &world{nodes: map[NodeID]Node{}, jobs: map[JobID]Job{}, claims: map[JobID]Claim{}}}
	for id, n := range b.nodes {
		b.w.nodes[id] = n.Node
	}
	for _, p := range b.partitions {
		b.w.partitions = append(b.w.partitions, p.Partition)
	}
	return b
}

var ofLab = Draw{Quota: "account lab"}

func licences(units uint64) Draw { return Draw{Quota: "licence x", Units: units} }

func (b *budgeted) submit(j Job, draws ...Draw) {
	j.Draws = draws
	b.w.jobs[j.ID] = j
	b.SetJob(j)
}

// plan starts what can start, and returns the decisions that follow.
func (b *budgeted) plan() *Decisions {
	for {
		lab, x := Quota{Name: ofLab.Quota, Code: AssociationLimit, Most: none()}, Quota{Name: "licence x", Code: Licenses, Most: none()}
		lab.Most.GPUs, x.Most.Units = b.gpus, 4
		for _, c := range b.claims {
			for _, d := range c.Draws {
				if x.Used.Units += d.Units; d == ofLab {
					lab.Used.add(&c.Use)
				}
			}
		}
		if lab.Used.GPUs > lab.Most.GPUs || x.Used.Units > x.Most.Units {
			b.t.Fatalf("exceeded: %+v, %+v", lab, x)
		}
		b.SetQuota(lab)
		b.SetQuota(x)
		for _, n := range b.w.nodes {
			b.SetNode(n)
		}
		d := b.Plan(b.now, DefaultLimits())
		if len(d.Placements) == 0 {
			return d
		}
		for _, p := range d.Placements {
			if err := b.w.apply(p, b.now); err != nil {
				b.t.Fatal(err)
			}
			c := b.w.claims[p.Job]
			c.Draws = b.jobs[p.Job].Draws
			for _, g := range p.Groups {
				c.Use.GPUs += uint64(len(g.Nodes) * g.GPUs.Count())
			}
			b.RemoveJob(p.Job)
			b.SetClaim(c)
		}
	}
}

func (b *budgeted) run(want ...JobID) *Decisions {
	b.t.Helper()
	d := b.plan()
	if got := slices.Sorted(maps.Keys(b.claims)); !slices.Equal(got, want) {
		b.t.Fatalf("%v run, not %v", got, want)
	}
	return d
}

func TestOnlyThoseWhoDoNotDelayItPassAJobThatWaitsForAQuota(t *testing.T) {
	b := newBudgeted(t, 4, 10)
	b.submit(gang(1, 1, 4, 600), ofLab)
	b.submit(gang(2, 1, 8, 600), ofLab)
	b.submit(gang(3, 1, 2, 900), ofLab) // fits beside it
	b.submit(gang(4, 1, 1, 900), ofLab)
	b.submit(gang(5, 1, 2, 600), ofLab) // ends in time
	b.submit(gang(6, 3, 8, 900))        // is of another account
	if got := b.run(1, 3, 5, 6).Reason(4).Sentence; got != "needs 1 GPU; account lab may have 10 GPUs at a time; 8 GPUs in use, and job 2 comes first" {
		t.Error(got)
	}
	if f, _ := b.Forecast(b.now, DefaultLimits(), 2); f.Room != b.now+600_000 {
		t.Errorf("%+v", f)
	}
}

func TestNothingIsKeptForAJobThatMayNeverStart(t *testing.T) {
	b := newBudgeted(t, 4, 8)
	b.submit(gang(1, 2, 8, 60), ofLab)
	b.submit(gang(2, 1, 4, Unlimited), ofLab)
	b.submit(gang(3, 1, 8, Unlimited), ofLab, licences(4))
	b.submit(gang(4, 1, 1, Unlimited), licences(4))
	b.submit(gang(5, 1, 1, Unlimited), ofLab) // It might keep the third waiting for ever.
	b.submit(gang(6, 1, 1, 60), ofLab)
	b.run(2, 4, 6)
}

func TestARangeOfNodesIsCutToWhatItsQuotaAllows(t *testing.T) {
	b := newBudgeted(t, 8, 30)
	j := gang(1, 2, 1, 60)
	j.Request.NodesMax, j.Request.Whole = 8, true
	b.submit(j, ofLab)
	if b.run(1); b.claims[1].Use.GPUs != 24 {
		t.Errorf("%+v", b.claims[1])
	}
}

// However many come behind it, the first job waits at most for one time limit until its quotas have room, and for another until it has nodes. Its promise holds.
func TestNoJobStarvesUnderQuotas(t *testing.T) {
	const longest = 100_000
	for seed := range seedCount(25) {
		r := seeded(seed)
		b := newBudgeted(t, 4, 16+r.Uint64N(12))
		first, by, next := JobID(0), Never, JobID(1)
		for ; b.now < 20*longest; b.now += 10_000 {
			for _, id := range slices.Sorted(maps.Keys(b.claims)) {
				if b.claims[id].End <= b.now || r.IntN(20) == 0 {
					finishOne(b.w, id)
					b.RemoveClaim(id)
				}
			}
			for ; len(b.jobs) < 15; next++ {
				j, units := gang(next, 1, 1+r.Uint32N(3), 10*(1+r.Uint32N(10))), uint64(1)
				if r.IntN(10) == 0 {
					j, units = gang(next, 2, 8, j.TimeLimitS), 4
				}
				b.submit(j, [][]Draw{nil, {ofLab}, {ofLab}, {licences(units)}, {ofLab, licences(units)}}[r.IntN(5)]...)
			}
			d := b.plan()
			if waiting := b.Waiting(); len(waiting) == 0 {
				continue
			} else if waiting[0] != first {
				first, by = waiting[0], b.now+2*longest
			}
			for _, res := range d.Reservations {
				if res.Job == first {
					by = min(by, res.Start)
				}
			}
			if b.now >= by {
				t.Fatalf("seed %d: job %d still waits at %d: %v", seed, first, b.now, d.Reason(first))
			}
		}
	}
}

// So it is for a new leader, who knows of no promise.
func TestAJobIsPromisedNodesIfItsQuotaHasRoomBeforeThem(t *testing.T) {
	b := newBudgeted(t, 4, 32)
	b.submit(gang(1, 1, 8, 3600))
	b.submit(gang(2, 1, 1, 300), licences(1))
	b.submit(gang(3, 4, 8, 600), licences(4))
	b.submit(gang(4, 1, 8, 86_400))
	b.submit(gang(5, 1, 1, 1800), licences(1))
	b.run(1, 2, 5)
	finishOne(b.w, 1)
	b.RemoveClaim(1)
	if d := b.run(2, 5); d.Reservations[0].Start != b.now+1_800_000 {
		t.Errorf("after an early end: %+v", d.Reservations)
	}
}

func TestTheSecondWhoWaitsForAQuotaIsNotDelayedEither(t *testing.T) {
	b := newBudgeted(t, 4, 32)
	for i, j := range [][2]uint32{{2, 600}, {1, 1200}, {2, 300}, {4, 600}, {1, 86_400}} {
		b.submit(gang(JobID(i+1), 1, 1, j[1]), licences(uint64(j[0])))
	}
	b.run(1, 2)
}

func TestWholeNodesCountForWhatTheyHaveBeforeAnyAreFree(t *testing.T) {
	b := newBudgeted(t, 4, 16)
	b.submit(gang(1, 1, 8, 600))
	j := gang(2, 4, 0, 600)
	j.Request.Whole = true
	b.submit(j, ofLab)
	b.submit(gang(3, 1, 8, 3600))
	if why := b.run(1, 3).Reason(2); why.Code != AssociationLimit {
		t.Error(why)
	}
}

func TestAQuotaHoldAdmitsOnlyWhatEndsBeforeItOrFitsBesideIt(t *testing.T) {
	// Of 10 GPUs, 6 are used until 100 s. Job 1 needs 8.
	v := NewView()
	lab := Quota{Name: ofLab.Quota, Code: AssociationLimit, Most: none(), Used: Use{GPUs: 6}}
	lab.Most.GPUs = 10
	v.SetQuota(lab)
	v.SetClaim(Claim{Job: 100, End: 100_000, Draws: []Draw{ofLab}, Use: lab.Used})
	holds := &quotaHolds{table: &v.quotas, obstacles: obstacleIndex{}}
	c := &class{draws: []Draw{ofLab}, quotasOf: -1, shapes: []classShape{{}}}
	queryOf := func(id JobID, limitS uint32) *query { return &query{class: c, place: position{id: id}, limitS: limitS} }

	short := holds.check(queryOf(1, 500), "gpu", Use{GPUs: 8})
	if short == nil {
		t.Fatal("8 GPUs fit beside 6")
	}
	holds.holdForWaiter(queryOf(1, 500), short)
	if want := []waiter{{job: 1, start: 100_000}}; !slices.Equal(short.quota.waiters, want) {
		t.Fatalf("waiters %+v, want %+v", short.quota.waiters, want)
	}
	check := func(gpus uint64, limitS uint32, want bool) {
		t.Helper()
		if got := holds.check(queryOf(2, limitS), "gpu", Use{GPUs: gpus}); (got == nil) != want {
			t.Errorf("%d GPUs for %d s: shortfall %+v, want admitted %v", gpus, limitS, got, want)
		}
	}
	check(4, 100, true)
	check(3, 101, false)
	check(2, 101, true)
	holds.charge(queryOf(2, 101), "gpu", Use{GPUs: 2}, nil)
	check(1, 101, false)
	check(2, 100, true)
	check(3, 100, false)
}
