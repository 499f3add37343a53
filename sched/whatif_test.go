package sched

import (
	"slices"
	"strings"
	"testing"
)

func always() bool { return true }

// inUse makes a world in which some jobs run and others wait.
func inUse(seed int, now Time) *world {
	r := seeded(seed)
	w := randomWorld(r)
	for id, j := range w.jobs {
		if j.TimeLimitS != Unlimited {
			j.TimeLimitS *= 60
		}
		w.jobs[id] = j
	}
	for _, p := range w.view(r).Plan(now, DefaultLimits()).Placements {
		if w.apply(p, now) != nil {
			break
		}
	}
	for range 6 {
		id := JobID(20 + len(w.jobs) + len(w.claims))
		j := randomJob(r, id, len(w.nodes))
		if j.TimeLimitS != Unlimited {
			j.TimeLimitS *= 60
		}
		w.jobs[id] = j
	}
	return w
}

// Who follows the advice that his job would begin at once gets that: the planner is asked again, from scratch.
func TestARemedyDoesWhatItSays(t *testing.T) {
	const now = Time(1_000_000)
	remedies := map[string]int{}
	for seed := range seedCount(600) {
		w := inUse(seed, now)
		v := w.view(seeded(seed))
		v.Forecast(now, DefaultLimits(), 0)
		dump := v.Dump()
		for id, job := range w.jobs {
			f, _ := v.Forecast(now, DefaultLimits(), id)
			if f.Start == now {
				continue
			}
			for _, change := range v.Remedies(now, DefaultLimits(), id, f.Start, nil, always) {
				if change.Start > now {
					continue
				}
				remedies[strings.Fields(change.Sentence)[0]]++
				w.jobs[id] = change.Job
				leader := w.view(seeded(seed))
				leader.Recall(v.Memory())
				d := leader.Plan(now, DefaultLimits())
				if !slices.ContainsFunc(d.Placements, func(p Placement) bool { return p.Job == id }) {
					t.Fatalf("seed %d: job %d does not begin with %s: %v\n%s", seed, id, change.Sentence, d.Reason(id), dump)
				}
				w.jobs[id] = job
			}
		}
		if after := v.Dump(); after != dump {
			t.Fatalf("seed %d: the view changed:\n%s\n%s", seed, dump, after)
		}
	}
	if len(remedies) < 5 {
		t.Errorf("few remedies were tried: %v", remedies)
	}
	t.Log(remedies)
}

// Of the nodes that a job could use, those that are said to be free are those that it gets when it asks for them alone and nobody else waits.
func TestObstaclesAreWhereAJobDoesNotFit(t *testing.T) {
	const now = Time(1_000_000)
	free, taken := 0, 0
	for seed := range seedCount(600) {
		w := inUse(seed, now)
		v := w.view(seeded(seed))
		d := v.Plan(now, DefaultLimits())
		for id, job := range w.jobs {
			q := job.Request
			if q.Tasks > 0 || q.GPUsTotal > 0 || q.GPUsPerTask > 0 || q.Include != nil || q.Contiguous || q.Segment > 0 || q.Switches > 0 || strings.Contains(q.Constraint, "*") {
				continue
			}
			for _, o := range v.Obstacles(now, id, d.Reservations) {
				if (o.Sentence == "") != (o.Free == now && !o.Kept) {
					t.Fatalf("seed %d: %+v", seed, o)
				}
				for _, n := range o.Nodes {
					alone := job
					alone.Request.NodesMin, alone.Request.NodesMax, alone.Request.Include = 1, 0, []string{w.nodes[n].Name}
					one := &world{nodes: w.nodes, partitions: w.partitions, claims: w.claims, jobs: map[JobID]Job{id: alone}}
					fits := len(one.view(seeded(seed)).Plan(now, DefaultLimits()).Placements) == 1
					if fits != (o.Sentence == "" || o.Kept) {
						t.Fatalf("seed %d: job %+v on node %d: begins there: %t, and it is said %+v\n%s", seed, alone, n, fits, o, v.Dump())
					}
					if fits {
						free++
					} else {
						taken++
					}
				}
			}
		}
	}
	if free < 200 || taken < 200 {
		t.Errorf("%d nodes were free, %d were not", free, taken)
	}
}

func TestWhatStandsInTheWay(t *testing.T) {
	v := cluster(4, 8)
	v.SetJob(gang(1, 2, 8, 3600))
	for _, p := range v.Plan(0, DefaultLimits()).Placements {
		start(v, p, 3_600_000)
		v.RemoveJob(p.Job)
	}
	v.SetJob(gang(2, 4, 8, 7200))
	v.SetJob(gang(3, 2, 8, 7200))
	f, d := v.Forecast(0, DefaultLimits(), 3)
	if f.Start == 0 {
		t.Fatalf("job 3 passes job 2: %+v", f)
	}
	got := v.Obstacles(0, 3, d.Reservations)
	if len(got) != 2 || !got[1].Kept && !got[0].Kept {
		t.Errorf("obstacles: %+v", got)
	}
	fixes := v.Remedies(0, DefaultLimits(), 3, f.Start, nil, always)
	if len(fixes) == 0 || fixes[0].Start != 0 || fixes[0].Options != "--time=01:00:00" {
		t.Errorf("remedies: %+v", fixes)
	}
}

func TestANodeWithTooFewOfAJobsGPUsIsNotFree(t *testing.T) {
	for _, c := range []struct {
		nodes, gpus uint32
		want        string
	}{
		{nodes: 1, gpus: 4, want: "2 of 8 GPUs free, needs 4"},
		{nodes: 2, gpus: 13, want: "2 of 8 GPUs free, needs 5"},
		{nodes: 2, gpus: 10, want: ""}, // With an empty node it would suffice.
	} {
		v := cluster(2, 8)
		v.SetJob(gang(1, 2, 6, 3600))
		start(v, v.Plan(0, DefaultLimits()).Placements[0], 3_600_000)
		v.RemoveJob(1)
		job := gang(2, c.nodes, 0, 60)
		job.Request.NodesMax, job.Request.GPUsTotal = c.nodes, c.gpus
		v.SetJob(job)
		got := v.Obstacles(0, 2, v.Plan(0, DefaultLimits()).Reservations)
		if len(got) != 1 || got[0].Sentence != c.want {
			t.Errorf("%d GPUs on %d nodes: %+v, want %q", c.gpus, c.nodes, got, c.want)
		}
	}
}

func TestAReservationStandsInTheWay(t *testing.T) {
	v := cluster(3, 8)
	v.SetWindows([]Window{{Name: "course", Nodes: []NodeID{1, 2}, Spans: []Span{{Start: 1_800_000, End: 9_000_000}}}})
	v.SetJob(gang(1, 2, 8, 3600))
	f, d := v.Forecast(0, DefaultLimits(), 1)
	if f.Start != 9_000_000 {
		t.Errorf("it is expected at %d", f.Start)
	}
	got := v.Obstacles(0, 1, d.Reservations)
	if len(got) != 2 || got[0].Sentence != "" || got[1].Sentence != "reservation course excludes this job" || got[1].Free != 9_000_000 {
		t.Errorf("obstacles: %+v", got)
	}
	if fixes := v.Remedies(0, DefaultLimits(), 1, f.Start, nil, always); len(fixes) == 0 || fixes[0].Options != "--time=00:30:00" {
		t.Errorf("remedies: %+v", fixes)
	}
}

func TestObstaclesOfComponentsComeInOneOrder(t *testing.T) {
	v := cluster(4, 8)
	runs(v, 100, 60_000, Yield{}, 1, 2, 3, 4)
	j := gang(1, 0, 0, 60)
	j.Request.Components = slices.Repeat([]Request{{NodesMin: 1}}, 4)
	v.SetJob(j)
	d := v.Plan(0, DefaultLimits())
	for range 10 {
		got := v.Obstacles(0, 1, d.Reservations)
		if len(got) != 4 || !slices.IsSortedFunc(got, func(a, b Obstacle) int { return strings.Compare(a.Sentence, b.Sentence) }) {
			t.Fatalf("%+v", got)
		}
	}
}
