package sched

import (
	"math/rand/v2"
	"syscall"
	"testing"
	"time"
)

// cpu is what the process has used: unlike the time that passed it does not grow with what else runs on the machine.
func cpu() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// busy returns 10,000 nodes of 8 GPUs, nearly full, and the given number of jobs that wait with many different requests.
func busy(pending int) *View {
	v := cluster(10_000, 8)
	v.rebuild()
	r := rand.New(rand.NewPCG(1, 2))
	id := JobID(1)
	for free := 80_000; free > 400; id++ {
		j := randomGang(r, id)
		v.SetJob(j)
		limits := DefaultLimits()
		d := v.Plan(0, limits)
		if len(d.Placements) == 0 {
			v.RemoveJob(id)
			free -= 100
			continue
		}
		for _, g := range d.Placements[0].Groups {
			free -= len(g.Nodes) * g.GPUs.Count()
		}
		start(v, d.Placements[0], Time(r.IntN(86_400_000)))
	}
	for range pending {
		id++
		v.SetJob(randomGang(r, id))
	}
	return v
}

// settle starts all that can be started.
func settle(v *View) *View {
	for {
		d := v.Plan(0, DefaultLimits())
		for _, p := range d.Placements {
			start(v, p, 7_200_000)
		}
		if len(d.Placements) == 0 {
			return v
		}
	}
}

func randomGang(r *rand.Rand, id JobID) (j Job) {
	j = gang(id, 1, 1+r.Uint32N(8), 60*(1+r.Uint32N(2000)))
	defer func() { j.Request.CPUsPerTask = max(j.Request.CPUsPerTask, 8*j.Request.GPUsPerNode) }()
	if r.IntN(3) == 0 {
		j.Request.NodesMin, j.Request.GPUsPerNode = 1+r.Uint32N(64), 8
	}
	if r.IntN(10) == 0 {
		j.Request = Request{Tasks: 1 + r.Uint32N(64), CPUsPerTask: 4}
	}
	return j
}

func benchmarkPlan(b *testing.B, v *View, limits Limits) {
	b.ResetTimer()
	placed, considered, began := 0, 0, cpu()
	for b.Loop() {
		if limits.Refreshes < 0 {
			v.backfill.reservations = nil
		}
		d := v.Plan(0, limits)
		placed, considered = len(d.Placements), d.Considered
	}
	b.ReportMetric(float64(cpu()-began)/1e6/float64(b.N), "cpu-ms/op")
	b.ReportMetric(float64(placed), "placed/op")
	b.ReportMetric(float64(considered), "considered/op")
	b.ReportMetric(float64(len(v.classes)), "classes")
}

func easy() Limits {
	limits := DefaultLimits()
	limits.Policy = EASY
	return limits
}

func afresh() Limits {
	limits := DefaultLimits()
	limits.Refreshes = -1
	return limits
}

// BenchmarkPlanEASY is a pass in a cluster that is full, 10,000 jobs waiting, with one promise.
func BenchmarkPlanEASY(b *testing.B) { benchmarkPlan(b, settle(busy(10_000)), easy()) }

// BenchmarkPlan is the same with 100 promises that are known.
func BenchmarkPlan(b *testing.B) { benchmarkPlan(b, settle(busy(10_000)), DefaultLimits()) }

// BenchmarkPlanPromises is the same when all 100 are looked for.
func BenchmarkPlanPromises(b *testing.B) { benchmarkPlan(b, settle(busy(10_000)), afresh()) }

// BenchmarkPlan100000 is a pass with 100,000 jobs waiting.
func BenchmarkPlan100000(b *testing.B) { benchmarkPlan(b, settle(busy(100_000)), DefaultLimits()) }

// BenchmarkPlanPlaces is a pass that places tens of jobs.
func BenchmarkPlanPlaces(b *testing.B) { benchmarkPlan(b, busy(10_000), DefaultLimits()) }

// BenchmarkReplan is one job's end and what follows: the change, and the pass.
func BenchmarkReplan(b *testing.B) {
	v := settle(busy(10_000))
	n := v.nodes[17].Node
	used := n
	n.UsedGPUs, n.UsedCPUs, n.Owners = nil, nil, 0
	b.ResetTimer()
	began := cpu()
	for b.Loop() {
		v.SetNode(n)
		v.Plan(0, DefaultLimits())
		v.SetNode(used)
	}
	b.ReportMetric(float64(cpu()-began)/1e6/float64(b.N), "cpu-ms/op")
}
