package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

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
			want, got := foldExits(slices.Concat(known, more)), mergeExits(known, more)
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
		return testing.AllocsPerRun(10, func() { mergeExits(known, exits(3, 1, 0, 0)) })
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
