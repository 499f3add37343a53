package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/parts/attempts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestMergingExitsEqualsFoldingAllOfThem(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for range 500 {
		var known []*apiv1.TaskExit
		for range 30 {
			var more []*apiv1.TaskExit // They may overlap or be empty: feature level 1 stores whatever is reported.
			for range random.IntN(4) {
				more = append(more, exits(random.Uint32N(40), random.Uint32N(3), random.Uint32N(2), 0)...)
			}
			want, got := attempts.FoldExits(slices.Concat(known, more)), attempts.MergeExits(known, more)
			if !proto.Equal(&apiv1.Step{Exits: got}, &apiv1.Step{Exits: want}) {
				t.Fatalf("%v and %v are %v, not %v", known, more, got, want)
			}
			known = got
		}
	}
}

func TestMergingAnExitAllocatesAlikeHoweverManyGapsThereAre(t *testing.T) {
	allocations := func(ranges uint32) float64 {
		var known []*apiv1.TaskExit
		for i := range ranges {
			known = append(known, exits(2*i, 1, 0, 0)...)
		}
		return testing.AllocsPerRun(10, func() { attempts.MergeExits(known, exits(3, 1, 0, 0)) })
	}
	if few, many := allocations(8), allocations(2048); many > few {
		t.Errorf("%v allocations with 8 ranges, %v with 2,048", few, many)
	}
}

// BenchmarkWideReports applies each node's exits and then its cleanup, in random order, and publishes after every eighth report.
func BenchmarkWideReports(b *testing.B) {
	for _, nodes := range []int{512, 4096} {
		b.Run(fmt.Sprintf("%d-nodes", nodes), func(b *testing.B) {
			r := benchRig(b, nodes)
			var all []uint32
			for i := range nodes {
				all = append(all, uint32(i+1))
			}
			for b.Loop() {
				spec := runSpec()
				spec.Resources = &apiv1.ResourceRequest{NodesMin: uint32(nodes), Ntasks: uint32(nodes)}
				job := r.submit(alice, spec)
				fence := r.start(job, r.placement(1, 0, all...))
				reportAll := func(event func(rank uint32) any) {
					for i, rank := range rand.New(rand.NewPCG(1, 1)).Perm(nodes) {
						r.report(all[rank], job, fence, event(uint32(rank)))
						if i%8 == 7 {
							r.m.Publish()
						}
					}
				}
				reportAll(func(rank uint32) any { return &logv1.StepEnded{Exits: exits(rank, 1, 0, 0)} })
				reportAll(func(uint32) any { return &logv1.AttemptReaped{} })
				r.log = nil
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*nodes), "µs/node")
		})
	}
}

// wideJob is a --requeue job that runs on all nodes but one.
type wideJob struct {
	*rig
	id    uint32
	nodes []uint32
	fence *apiv1.Fence
}

func startWideJob(t *testing.T, nodes int) *wideJob {
	w := &wideJob{rig: newRig(t)}
	w.boot()
	for i := range nodes + 1 {
		w.nodes = append(w.nodes, w.join(fmt.Sprintf("n%d", i+1), 4, 0).NodeNumber)
	}
	w.nodes = w.nodes[:nodes]
	spec := runSpec()
	spec.Requeue, spec.AutomaticRecovery = true, true
	spec.Resources = &apiv1.ResourceRequest{NodesMin: uint32(nodes), Ntasks: uint32(nodes)}
	w.id = w.submit(alice, spec)
	w.fence = w.start(w.id, w.placement(1, 0, w.nodes...))
	return w
}

// stop fails the attempt at its last node, and has all nodes report their ends and then their cleanups in random order. It calls
// afterEntry after each log entry of so many reports.
func (w *wideJob) stop(perEntry int, afterEntry func()) {
	w.must(member, &logv1.EndAttempt{JobId: w.id, Fence: w.fence, Failure: classHardware, FaultNode: w.nodes[len(w.nodes)-1], Sentence: "down"})
	var reports []*logv1.Command
	for _, isCleanup := range []bool{false, true} {
		for _, rank := range rand.New(rand.NewPCG(1, 1)).Perm(len(w.nodes)) {
			line := &logv1.TaskReport{JournalId: 1, JobId: w.id, Fence: w.fence,
				Event: &logv1.TaskReport_StepEnded{StepEnded: &logv1.StepEnded{Exits: exits(uint32(rank), 1, 0, 15)}}}
			if isCleanup {
				line.Event = &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}
			}
			n := w.m.s.Node(w.nodes[rank])
			report := &logv1.ReportTasks{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{line}}
			reports = append(reports, &logv1.Command{Principal: agentOf(n.Spec.Name), Op: &logv1.Command_ReportTasks{ReportTasks: report}})
		}
	}
	for entry := range slices.Chunk(reports, perEntry) {
		w.entry(entry...)
		afterEntry()
	}
}

func TestReportsThatShareAnEntryHaveTheSameEffectAndLeaveViewsAlone(t *testing.T) {
	describe := func(perEntry int) (states []string) {
		w := startWideJob(t, 70)
		var views []*View
		w.stop(perEntry, func() { views = append(views, w.m.Publish()) })
		for i, v := range views {
			if v.Recompute() != v.Digest() {
				t.Fatalf("view %d has changed since it was published", i)
			}
			a, step := v.Attempt(w.id, 1), v.Step(w.id, 1, 0)
			states = append(states, fmt.Sprint(a.Unaccounted, a.Kept, step.Unreported, step.Exits))
		}
		w.check()
		return states
	}
	single := describe(1)
	for i, got := range describe(20) {
		if want := single[20*i+19]; got != want {
			t.Fatalf("after entry %d:\n%s\nwant\n%s", i, got, want)
		}
	}
}

func TestAWideRestartKeepsToItsBudgetForEachNode(t *testing.T) {
	const maxBytes, maxAllocations = 16_000, 145
	for _, nodes := range []int{512, 4096} {
		w := startWideJob(t, nodes)
		w.m.Publish()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		w.stop(nodes/32, func() { w.m.Publish() })
		if kept := len(w.m.s.Attempt(w.id, 1).Kept); kept != nodes-1 {
			t.Fatalf("the job keeps %d of %d nodes", kept, nodes)
		}
		w.nodes[nodes-1] = uint32(nodes + 1)
		w.start(w.id, w.placement(1, 0, w.nodes...))
		w.m.Publish()
		runtime.ReadMemStats(&after)
		bytes, allocations := (after.TotalAlloc-before.TotalAlloc)/uint64(nodes), (after.Mallocs-before.Mallocs)/uint64(nodes)
		t.Logf("%d nodes: %d bytes and %d allocations for each", nodes, bytes, allocations)
		if bytes > maxBytes || allocations > maxAllocations {
			t.Errorf("the budget is %d bytes and %d allocations", maxBytes, maxAllocations)
		}
	}
}

func TestASampleOfAWideAttemptProbesAndSilentNodesAreReplacedInIt(t *testing.T) {
	w := startWideJob(t, 64)
	probers := func() []uint32 { return Probers(w.m.Publish(), w.m.s.Attempt(w.id, 1)) }
	if got, want := probers(), []uint32{1, 5, 9, 13, 17, 21, 25, 29, 33, 37, 41, 45, 49, 53, 57, 61}; !slices.Equal(got, want) {
		t.Errorf("probers %v, want %v", got, want)
	}
	for node := range uint32(6) {
		w.must(member, &logv1.SuspectNode{Node: node + 1, Epoch: w.m.s.Node(node + 1).Epoch, Suspect: true})
	}
	if got := probers(); len(got) != 15 || got[0] != 7 {
		t.Errorf("with six silent nodes: probers %v", got)
	}
	if w = startWideJob(t, 32); len(probers()) != 32 {
		t.Errorf("of 32 nodes: probers %v", probers())
	}
}
