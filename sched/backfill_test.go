package sched

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// plain makes a world whose promises can be judged from outside: one type of GPU, nothing broken, every job with a time limit.
func plain(r *rand.Rand) *world {
	w := randomWorld(r)
	for id, n := range w.nodes {
		n.State, n.UnusableCPUs, n.UnusableGPUs, n.Gres, n.Degraded, n.Wiring, n.NearCPUs = NodeUp, nil, nil, nil, false, nil, nil
		for i := range n.GPUs {
			n.GPUs[i] = "a"
		}
		w.nodes[id] = n
	}
	for id := range JobID(12) {
		w.jobs[100+id] = randomJob(r, 100+id, len(w.nodes))
	}
	for _, id := range slices.Sorted(maps.Keys(w.jobs)) {
		w.jobs[id] = simple(r, w.jobs[id])
	}
	return w
}

func simple(r *rand.Rand, j Job) Job {
	j.Request.Gres = nil
	j.Priority = 0
	if j.TimeLimitS == Unlimited {
		j.TimeLimitS = 10 * (1 + r.Uint32N(9))
	}
	return j
}

// Whatever ends early and whoever comes behind: nobody starts later than he was once promised, and no promise moves back.
func TestNobodyStartsLaterThanPromised(t *testing.T) {
	promised, passed := 0, 0
	for seed := range seedCount(600) {
		r := seeded(seed)
		w := plain(r)
		now := Time(1_000_000)
		v := w.view(r)
		limits := DefaultLimits()
		limits.Refreshes = r.IntN(4)
		told := map[JobID]Time{}
		next := JobID(200)
		for range 30 {
			for again := true; again; {
				d := v.Plan(now, limits)
				again = len(d.Placements) > 0
				for _, p := range d.Placements {
					if at, ok := told[p.Job]; ok && at < now {
						t.Fatalf("seed %d: job %d was promised %d and starts at %d", seed, p.Job, at, now)
					}
					for id := range told {
						if id < p.Job {
							passed++
						}
					}
					delete(told, p.Job)
					if err := w.apply(p, now); err != nil {
						t.Fatalf("seed %d: %v", seed, err)
					}
					v.RemoveJob(p.Job)
					v.SetClaim(w.claims[p.Job])
					for _, id := range flat(p.Groups) {
						v.SetNode(w.nodes[id])
					}
				}
				if again {
					continue
				}
				for _, res := range d.Reservations {
					at, ok := told[res.Job]
					if ok && res.Start > max(at, now+soon) {
						t.Fatalf("seed %d at %d: job %d was promised %d, and then %d", seed, now, res.Job, at, res.Start)
					}
					told[res.Job] = res.Start
					promised++
				}
				for id := range told {
					if !slices.ContainsFunc(d.Reservations, func(res Reservation) bool { return res.Job == id }) {
						t.Fatalf("seed %d: the promise to job %d is gone", seed, id)
					}
				}
			}
			// Time passes to the next end, or something ends before.
			end := v.NextWake()
			for _, c := range w.claims {
				end = min(end, c.End)
			}
			if end == Never {
				break
			}
			early := JobID(0)
			if ids := slices.Sorted(maps.Keys(w.claims)); len(ids) > 0 && r.IntN(2) == 0 {
				early = ids[r.IntN(len(ids))]
				end = now + (end-now)*Time(r.IntN(10))/10
			}
			now = end
			for id, c := range w.claims {
				if c.End <= now || id == early {
					finishOne(w, id)
					v.RemoveClaim(id)
					for _, n := range flat(c.Groups) {
						v.SetNode(w.nodes[n])
					}
				}
			}
			for range r.IntN(2) {
				w.jobs[next] = simple(r, randomJob(r, next, len(w.nodes)))
				v.SetJob(w.jobs[next])
				next++
			}
		}
	}
	t.Logf("%d promises, %d times somebody was passed", promised, passed)
	if promised < 5000 || passed < 1000 {
		t.Fatal("the random worlds do not reach what they are for")
	}
}

func finishOne(w *world, id JobID) {
	for _, g := range w.claims[id].Groups {
		for _, nid := range g.Nodes {
			n := w.nodes[nid]
			n.UsedCPUs, n.UsedGPUs = without(n.UsedCPUs, g.CPUs), without(n.UsedGPUs, g.GPUs)
			n.UsedMemoryMB -= g.MemoryMB
			n.Owners--
			w.nodes[nid] = n
		}
	}
	delete(w.claims, id)
}

// during is the world as a job finds it that begins at a time: on each node the most that is in use at any moment until it ends.
func (w *world) during(promised []*backfillReservation, from, until Time) *world {
	busy := *w
	busy.nodes = map[NodeID]Node{}
	for id, n := range w.nodes {
		moments := []Time{from}
		for _, r := range promised {
			if r.start > from && r.start < until {
				moments = append(moments, r.start)
			}
		}
		cpus, gpus, memory, owners := 0, 0, uint64(0), 0
		for _, at := range moments {
			c, g, m, o := 0, 0, uint64(0), 0
			for _, claim := range w.claims {
				for _, group := range claim.Groups {
					if claim.End > at && slices.Contains(group.Nodes, id) {
						c, g, m, o = c+group.CPUs.Count(), g+group.GPUs.Count(), m+group.MemoryMB, o+1
					}
				}
			}
			for _, r := range promised {
				for i, rn := range r.nodes {
					if rn.ID != id || r.start > at || r.end <= at {
						continue
					}
					c, g, m, o = c+int(r.needs[i].cpus), g+int(r.needs[i].gpus), m+r.needs[i].memory, o+1
					if r.whole {
						c, g = int(n.CPUs), len(n.GPUs)
					}
				}
			}
			cpus, gpus, memory, owners = max(cpus, c), max(gpus, g), max(memory, m), max(owners, o)
		}
		n.UsedCPUs, n.UsedGPUs, n.UsedMemoryMB, n.Owners = upTo(cpus), upTo(gpus), min(memory, n.MemoryMB), owners
		busy.nodes[id] = n
	}
	return &busy
}

// Each blocked job is promised the very first time at which a slow search finds room for it besides all that stands before it.
func TestPromisesAgreeWithASlowSearch(t *testing.T) {
	checked, tried := 0, 0
	for seed := range seedCount(300) {
		r := seeded(seed)
		w := plain(r)
		now := Time(1_000_000)
		v := w.view(r)
		for range 5 {
			d := v.Plan(now, DefaultLimits())
			for _, p := range d.Placements {
				if err := w.apply(p, now); err != nil {
					t.Fatal(err)
				}
			}
			v = w.view(r) // One that was promised nothing yet.
			if len(d.Placements) == 0 {
				break
			}
		}
		if len(v.Plan(now, DefaultLimits()).Placements) > 0 {
			continue
		}
		for i, promised := range v.backfill.reservations {
			j, before := w.jobs[promised.job], v.backfill.reservations[:i]
			fits := func(at Time) bool {
				tried++
				return w.during(before, at, endOf(at, j.TimeLimitS)).possible(j, &w.partitions[0])
			}
			if !fits(promised.start) {
				t.Fatalf("seed %d: job %+v does not fit when it is promised to: %d", seed, j, promised.start)
			}
			for _, c := range w.claims {
				if c.End < promised.start && fits(c.End) {
					t.Fatalf("seed %d: job %+v is promised %d, and fits at %d", seed, j, promised.start, c.End)
				}
			}
			for _, o := range before {
				if o.end < promised.start && fits(o.end) {
					t.Fatalf("seed %d: job %+v is promised %d, and fits at %d", seed, j, promised.start, o.end)
				}
			}
			checked++
		}
	}
	t.Logf("%d promises checked, %d times tried", checked, tried)
	if checked < 750 {
		t.Fatal("the random worlds do not reach what they are for")
	}
}

// Over a whole history with early ends, the elements of arrays start just when as many single jobs would.
func TestElementsArePlannedAsSoManyJobs(t *testing.T) {
	history := func(seed int, arrays bool) (starts [][2]Time) {
		r := seeded(seed)
		w := plain(r)
		kinds := w.jobs
		w.jobs = map[JobID]Job{}
		v, left := w.view(r), map[JobID]Job{}
		for _, id := range slices.Sorted(maps.Keys(kinds)) {
			j, n := kinds[id], 1+r.Uint32N(4)
			if j.ID *= 10; arrays {
				j.Elements, n = n, 1
			}
			for range n {
				v.SetJob(j)
				left[j.ID] = j
				j.ID++
			}
		}
		ends := map[JobID]Time{}
		for now := Time(1_000_000); ; {
			d := v.Plan(now, DefaultLimits())
			for _, p := range d.Placements {
				j := left[p.Job]
				starts = append(starts, [2]Time{Time(j.ID / 10), now})
				p.Job = JobID(10_000 + len(starts))
				w.jobs[p.Job], ends[p.Job] = j, now+Time(j.TimeLimitS)*Time(500+500*r.IntN(2))
				if err := w.apply(p, now); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				if v.SetClaim(w.claims[p.Job]); j.Elements > 1 {
					j.Elements--
					left[j.ID] = j
					v.SetJob(j)
				} else {
					v.RemoveJob(j.ID)
				}
			}
			if len(d.Placements) == 0 {
				if now = slices.Min(slices.AppendSeq([]Time{d.NextWake}, maps.Values(ends))); now == Never {
					return starts
				}
				for id, end := range ends {
					if end == now {
						finishOne(w, id)
						v.RemoveClaim(id)
						delete(ends, id)
					}
				}
			}
			for _, n := range w.nodes {
				v.SetNode(n)
			}
		}
	}
	for seed := range seedCount(200) {
		if single, elements := history(seed, false), history(seed, true); !slices.Equal(single, elements) {
			t.Fatalf("seed %d: jobs start as %v, elements as %v", seed, single, elements)
		}
	}
}

func TestNoMoreElementsArePromisedNodesThanMayRun(t *testing.T) {
	v, most, array := cluster(4, 8), none(), gang(2, 1, 8, 60)
	most.Jobs, array.Elements, array.Draws = 3, 1_000_000, []Draw{{Quota: "array"}}
	v.SetQuota(Quota{Name: "array", Code: ArrayLimit, Most: most})
	v.SetJob(gang(1, 3, 8, 60))
	v.SetJob(array)
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 2 || len(d.Reservations) != 2 || d.Reservations[0].Further || !d.Reservations[1].Further {
		t.Errorf("%+v, promised %+v", d.Placements, d.Reservations)
	}
}

func TestArraysTakeNoPromisesFromJobsBehindThem(t *testing.T) {
	v := cluster(4, 8)
	for id := range JobID(90) {
		array := gang(id+1, 4, 8, 60)
		array.Elements = 1000
		v.SetJob(array)
	}
	if all := v.Plan(0, DefaultLimits()).Reservations; len(all) != 190 || all[maxReservedElements].Job != 2 || all[189].Job != 90 {
		t.Errorf("%d promises: %+v", len(all), all)
	}
}
