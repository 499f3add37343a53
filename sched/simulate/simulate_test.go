package simulate

import (
	"compress/gzip"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

// uniform is a cluster of equal nodes.
func uniform(nodes int, cpus, gpus uint32) *Cluster {
	c := &Cluster{Configuration: &apiv1.Configuration{ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}}}
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		n := &apiv1.NodeSpec{Name: name, AgentAddress: name + ":1", TaskAddress: name, Cpus: cpus, MemoryMb: 1024}
		for g := range gpus {
			n.Gpus = append(n.Gpus, &apiv1.Gpu{Index: g, Type: "h100"})
		}
		c.Nodes = append(c.Nodes, n)
	}
	return c
}

// busy is jobs that need about as much as a machine has.
func busy(t *testing.T, seed uint64, jobs int, processors uint32) *trace.Workload {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, 1))
	var list []trace.Job
	at := 0.0
	for i := range jobs {
		size := min(processors, 1+uint32(r.ExpFloat64()*float64(processors)/8))
		run := 1 + r.ExpFloat64()*3000
		limit := run * (1 + r.Float64()*4)
		if r.IntN(20) == 0 {
			limit = run / 2 // It is ended at its limit.
		}
		at += r.ExpFloat64() * 3000 / 8
		list = append(list, trace.Job{ID: uint32(i + 1), Submit: time.Duration(at) * time.Second, Run: time.Duration(run) * time.Second,
			LimitS: max(1, uint32(limit)), Size: size, User: r.Uint32N(9)})
	}
	w, err := trace.New(trace.CPU, list)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func replay(t *testing.T, cfg *Config) *Result {
	t.Helper()
	r, err := Run(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestTheTextbookDoesWhatItSays(t *testing.T) {
	s := time.Second
	w, err := trace.New(trace.CPU, []trace.Job{
		{Submit: 0, Run: 50 * s, LimitS: 100, Size: 6},    // runs at once
		{Submit: 1 * s, Run: 10 * s, LimitS: 10, Size: 8}, // is promised 100 s: the first may need so long
		{Submit: 2 * s, Run: 98 * s, LimitS: 98, Size: 3}, // ends just in time
		{Submit: 3 * s, Run: 500 * s, LimitS: 500, Size: 1},
		{Submit: 4 * s, Run: 500 * s, LimitS: 500, Size: 2}, // of ten, eight and one are promised
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		policy Textbook
		want   []time.Duration
	}{
		"easy":  {Textbook{Backfill: true}, []time.Duration{0, 100 * s, 2 * s, 3 * s, 110 * s}},
		"exact": {Textbook{Backfill: true, Perfect: true}, []time.Duration{0, 50 * s, 60 * s, 3 * s, 60 * s}},
		"fcfs":  {Textbook{}, []time.Duration{0, 50 * s, 60 * s, 60 * s, 60 * s}},
	} {
		var got []time.Duration
		for _, o := range c.policy.Run(w, 10) {
			got = append(got, o.Start)
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: starts %v, want %v", name, got, c.want)
		}
	}
}

// archive reads one of the traces that are too large to be part of the source.
func archive(t *testing.T, name string) *trace.Workload {
	t.Helper()
	dir := os.Getenv("MUSTER_TRACES")
	if dir == "" {
		t.Skipf("set MUSTER_TRACES to a directory with %s from the Parallel Workloads Archive", name)
	}
	file, err := os.Open(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	plain, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	w, err := trace.SWF(plain)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

const (
	ctc   = "CTC-SP2-1996-3.1-cln.swf.gz"
	hpc2n = "HPC2N-2002-2.2-cln.swf.gz"
)

// Another simulator gave the reference values.
func TestTheTextbookAgreesWithAnotherSimulator(t *testing.T) {
	easy, exact, fcfs := Textbook{Backfill: true}, Textbook{Backfill: true, Perfect: true}, Textbook{}
	for name, rows := range map[string][]struct {
		policy                     Textbook
		wait, p95, slowdown, usage float64
	}{
		ctc:   {{easy, 13943, 67123, 49.25, .8358}, {exact, 13579, 65495, 37.29, .8358}, {fcfs, 655536, 1470436, 3664, .7972}},
		hpc2n: {{easy, 11260, 47423, 90.10, .5983}, {exact, 11447, 48757, 78.87, .5983}, {fcfs, 16350, 67701, 208.7, .5983}},
	} {
		t.Run(name, func(t *testing.T) {
			w := archive(t, name)
			for _, want := range rows {
				got := ServiceOf(want.policy.Run(w, w.Processors), w.Processors)
				for what, pair := range map[string][2]float64{
					"mean wait": {got.WaitS.Mean, want.wait}, "95th percentile": {got.WaitS.P95, want.p95},
					"bounded slowdown": {got.Slowdown.Mean, want.slowdown}, "utilisation": {got.Utilisation, want.usage},
				} {
					if off := pair[0]/pair[1] - 1; math.Abs(off) > .03 {
						t.Errorf("%+v: %s is %.4g, the reference %.4g: %+.1f %%", want.policy, what, pair[0], pair[1], 100*off)
					}
				}
			}
		})
	}
}

// compare holds the planner against the textbook with the same order and estimates.
func compare(t *testing.T, w *trace.Workload, c *Cluster, planner string) {
	t.Helper()
	units := c.Units(w.Unit)
	want := ServiceOf(Textbook{Backfill: true}.Run(w, units), units)
	got := ServiceOf(replay(t, &Config{Cluster: c, Workload: w, Planner: planner}).Outcomes, units)
	t.Logf("%s, %d jobs: wait %.0f s (textbook %.0f), bounded slowdown %.2f (%.2f), utilisation %.4f (%.4f)", planner, len(w.Jobs), got.WaitS.Mean, want.WaitS.Mean,
		got.Slowdown.Mean, want.Slowdown.Mean, got.Utilisation, want.Utilisation)
	if got.Slowdown.Mean > 1.02*want.Slowdown.Mean || got.Utilisation < .99*want.Utilisation {
		t.Errorf("the planner is worse than the textbook: bounded slowdown %.3f of it, utilisation %.3f", got.Slowdown.Mean/want.Slowdown.Mean, got.Utilisation/want.Utilisation)
	}
}

// With EASY the planner decides as the textbook does, on nodes or on a pool of processors. With promises, as clusters have it, users wait less.
func TestThePlannerIsNoWorseThanTheTextbook(t *testing.T) {
	for seed := range uint64(3) {
		compare(t, busy(t, seed, 300, 32), uniform(32, 1, 0), "easy")
	}
	jobs := map[string]int{"easy": 1000, "promises": 5000}
	for name, c := range map[string]*Cluster{ctc: uniform(338, 1, 0), hpc2n: uniform(120, 2, 0)} {
		for planner, n := range jobs {
			t.Run(name+" "+planner, func(t *testing.T) {
				w := archive(t, name)
				if os.Getenv("MUSTER_CAMPAIGN") == "" {
					w.Jobs = w.Jobs[:n]
				}
				if planner == "promises" {
					c = uniform(1, w.Processors, 0)
				}
				compare(t, w, c, planner)
			})
		}
	}
}

func TestTheSameConfigGivesTheSameResult(t *testing.T) {
	run := func(seed uint64) *Result {
		return replay(t, &Config{Cluster: uniform(16, 2, 0), Workload: busy(t, 5, 150, 32), Costs: Measured,
			Failures: Failures{MTTF: 50 * time.Hour, Repair: time.Hour, Seed: seed}})
	}
	a, b, other := run(1), run(1), run(2)
	if a.NodeFailures == 0 || a.Interrupted == 0 {
		t.Fatalf("nothing failed: %+v", a.NodeFailures)
	}
	if !reflect.DeepEqual(a.Outcomes, b.Outcomes) || !reflect.DeepEqual(a.Stays, b.Stays) || a.Entries != b.Entries {
		t.Error("two runs of one configuration differ")
	}
	if reflect.DeepEqual(a.Stays, other.Stays) {
		t.Error("another seed gives the same failures")
	}
}

// Whatever fails, every job does all its work in the end, nothing is given twice, and the goodput accounts for all the time.
func TestJobsSurviveTheFailuresOfNodes(t *testing.T) {
	w := busy(t, 7, 200, 64)
	c := uniform(8, 8, 8)
	w.Unit = trace.GPU
	cfg := &Config{Cluster: c, Workload: w, Costs: Measured, Failures: Failures{MTTF: 40 * time.Hour, Repair: 2 * time.Hour, Seed: 3}}
	r := replay(t, cfg)
	restarts := 0
	for i := range r.Outcomes {
		o := &r.Outcomes[i]
		if !o.ran() {
			t.Errorf("job %d: %s", i, o.Refused)
			continue
		}
		restarts += int(o.Restarts)
		if o.Ran < duration(o.Job) {
			t.Errorf("job %d worked for %s of %s", i, o.Ran, duration(o.Job))
		}
		if cut := o.Job.Run > duration(o.Job); cut != (o.State == apiv1.JobState_JOB_STATE_TIMEOUT) || !fsm.Ended(o.State) {
			t.Errorf("job %d ended as %v; at its limit: %v", i, o.State, cut)
		}
	}
	if restarts == 0 || r.Interrupted == 0 {
		t.Fatalf("%d nodes failed, %d attempts were interrupted, %d restarts: too few to say anything", r.NodeFailures, r.Interrupted, restarts)
	}
	used := make([]int32, len(c.Nodes))
	held := 0.0
	for _, ch := range changes(r.Stays) {
		if used[ch.node] += ch.units; used[ch.node] > 8 || used[ch.node] < 0 {
			t.Fatalf("%d GPUs of node %d are in use at %s", used[ch.node], ch.node, ch.at)
		}
	}
	for i := range r.Stays {
		held += float64(r.Stays[i].units()) * (r.Stays[i].To - r.Stays[i].From).Hours()
	}
	g := r.goodput()
	all := g.Useful + g.Recomputed + g.Loading + g.Detecting
	if math.Abs(all/held-1) > .02 || g.Recomputed == 0 || g.Effective < .5 || g.Effective >= 1 {
		t.Errorf("jobs held GPUs for %.1f hours, and the goodput tells of %+v", held, g)
	}
	report := r.Report(cfg)
	if report.Refused != 0 || report.Fragmentation <= 0 || report.Fragmentation >= 1 || len(report.Curve) != curveParts {
		t.Errorf("report %+v", report)
	}
}

func TestAChartShowsEveryUnitOnce(t *testing.T) {
	s := time.Second
	r := &Result{Stays: []Stay{
		{Job: 0, On: []Share{{0, 2}}, From: 0, To: 2 * s}, {Job: 1, On: []Share{{0, 1}, {1, 1}}, From: 1 * s, To: 4 * s}, {Job: 2, On: []Share{{0, 2}}, From: 2 * s, To: 3 * s},
	}}
	want := [][]int{{0, 0, 2, -1}, {0, 0, 2, -1}, {-1, 1, 1, 1}, {-1, 1, 1, 1}, {-1, -1, -1, -1}, {-1, -1, -1, -1}}
	if got := r.Chart(uniform(2, 3, 0), trace.CPU, 0, 4*s, 64, 4); !reflect.DeepEqual(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// Urgent jobs wait much less when others make way, and every job does its work: those that are suspended exactly once.
func TestJobsThatMakeWayDoAllTheirWork(t *testing.T) {
	var without time.Duration
	for _, mode := range []apiv1.PreemptMode{apiv1.PreemptMode_PREEMPT_MODE_OFF, apiv1.PreemptMode_PREEMPT_MODE_SUSPEND, apiv1.PreemptMode_PREEMPT_MODE_REQUEUE} {
		c, w := uniform(8, 8, 0), busy(t, 3, 600, 64)
		c.Configuration.Settings = &apiv1.Settings{PreemptMode: mode}
		c.Configuration.Partitions = append(c.Configuration.Partitions, &apiv1.Partition{Name: "high", Nodes: "ALL", PriorityTier: 5},
			&apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9})
		for i := range w.Jobs {
			w.Jobs[i].Queue = []string{"urgent", "high", "main", "main", "main", "high", "main"}[i%7]
		}
		r := replay(t, &Config{Cluster: c, Workload: w})
		var waited time.Duration
		for _, o := range r.Outcomes {
			if o.Job.Queue == "urgent" {
				waited += o.Start - o.Job.Submit
			}
			if !o.ran() || (o.Ran-duration(o.Job)).Abs() > time.Second || mode == apiv1.PreemptMode_PREEMPT_MODE_SUSPEND && o.Restarts > 0 {
				t.Fatalf("%s: job %+v: %+v", mode, o.Job, o)
			}
		}
		for _, s := range Curve(r, 64, 2000) {
			if s.Used > 1.000001 {
				t.Fatalf("%s: %+v", mode, s)
			}
		}
		t.Logf("%s: %d made way, urgent jobs waited %v", mode, r.Preemptions, waited)
		if without == 0 {
			without = waited
		} else if r.Preemptions < 50 || waited > without/4 {
			t.Errorf("%s: without preemption they waited %v", mode, without)
		}
	}
}
