package desired

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// wideGang is gang on so many nodes.
func wideGang(nodes uint32) *fakeView {
	var all []uint32
	for i := range nodes {
		all = append(all, i+1)
	}
	v := gang()
	placement := &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: all, CpuMask: []uint64{1}, Tasks: 1}}}
	v.attempts[1].Placement, v.attempts[1].Unaccounted = placement, all
	v.steps[0].Placement, v.steps[0].Unreported = placement, all
	return v
}

func TestAnOrderAllocatesAlikeInAnyGang(t *testing.T) {
	allocations := func(nodes uint32) float64 {
		v, known := wideGang(nodes), NewGangs()
		return testing.AllocsPerRun(10, func() { desired(v, nodes, known) })
	}
	// Both have three watched peers, and node numbers that the fake view allocates to format.
	if narrow, wide := allocations(512), allocations(4096); wide > narrow {
		t.Errorf("%v allocations for one of 512 nodes, %v for one of 4,096", narrow, wide)
	}
}

// BenchmarkWideOrders makes the order of one node after the other.
func BenchmarkWideOrders(b *testing.B) {
	for _, nodes := range []uint32{512, 4096} {
		b.Run(fmt.Sprintf("%d-nodes", nodes), func(b *testing.B) {
			v, known := wideGang(nodes), NewGangs()
			for i := uint32(0); b.Loop(); i++ {
				desired(v, 1+i%nodes, known)
			}
		})
	}
}

func TestAFoldedOrderHasTheSameSizeInAnyGang(t *testing.T) {
	size := func(nodes uint32) int {
		v := wideGang(nodes)
		orders := desired(v, nodes, nil)
		NewGangs().Shorten(&nodev1.SyncRequest{TakesFoldedCounts: true}, &nodev1.SyncResponse{Desired: orders})
		if got, want := orders[0].Steps[0].FoldedTasksPerNode, fmt.Sprintf("1(x%d)", nodes); got != want {
			t.Errorf("tasks per node %q, want %q", got, want)
		}
		return proto.Size(orders[0])
	}
	if narrow, wide := size(1024), size(4096); wide > narrow {
		t.Errorf("%d bytes for one of 1,024 nodes, %d for one of 4,096", narrow, wide)
	}
}

func TestTheListOfScatteredNodesIsSentOnce(t *testing.T) {
	v, known := wideGang(4096), NewGangs()
	for i := range v.attempts[1].Unaccounted { // which is also the placement's list, and the step's
		v.attempts[1].Unaccounted[i] *= 2
	}
	list := desired(v, 2, nil)[0].NodeList
	v.job.Status, v.steps[0].NodeList = &apiv1.JobStatus{NodeList: list}, list
	answer := func(has *nodev1.KnownLists) *nodev1.SyncResponse {
		response := &nodev1.SyncResponse{Desired: desired(v, 4000, known)}
		known.Shorten(&nodev1.SyncRequest{TakesFoldedCounts: true, KnownLists: has}, response)
		return response
	}
	first := answer(&nodev1.KnownLists{})
	if len(first.Lists) != 1 || first.Lists[first.Desired[0].NodeList] != list || proto.Size(first) > len(list)+1000 {
		t.Errorf("the first response has %d lists and %d bytes", len(first.Lists), proto.Size(first))
	}
	if later := answer(&nodev1.KnownLists{Keys: slices.Collect(maps.Keys(first.Lists))}); proto.Size(later) > 1000 {
		t.Errorf("a later response has %d bytes", proto.Size(later))
	}
	if old := answer(nil).Desired[0]; old.NodeList != list || old.Job.Status.NodeList != list || old.Steps[0].Step.NodeList != list {
		t.Error("an older agent does not get the whole lists")
	}
	if order := first.Desired[0]; order.NodeIndex != 1999 || !slices.Equal(order.Steps[0].Ranks, []uint32{1999}) || desired(v, 4001, known) != nil {
		t.Errorf("node 4000 has the index %d and the ranks %v, or node 4001 has an order", order.NodeIndex, order.Steps[0].Ranks)
	}
}
