package admin

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestWhatIsFreeAndInPieces(t *testing.T) {
	node := func(name, block string, used uint64, owners ...uint64) *apiv1.Node {
		return &apiv1.Node{State: apiv1.NodeState_NODE_STATE_UP, Owners: owners, GpusAllocatedMask: []uint64{used},
			Spec: &apiv1.NodeSpec{Name: name, Block: block, Cpus: 64, Gpus: make([]*apiv1.Gpu, 8)}}
	}
	drained := node("n5", "b2", 0)
	drained.Drain = true
	nodes := []*apiv1.Node{node("n1", "b1", 0b1111, 1<<32|1), node("n2", "b1", 0), node("n3", "b2", 0), node("n4", "b2", 0), drained}
	// 4 on a node that is used in part, 8 on another of its block; the 16 of b2 are whole.
	if got, want := fragments(&apiv1.Configuration{}, nodes), "28 of 32 GPUs; 42.8 % of them fragmented"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if got := fragments(&apiv1.Configuration{}, []*apiv1.Node{drained}); got != "" {
		t.Errorf("nothing takes work: %q", got)
	}
}
