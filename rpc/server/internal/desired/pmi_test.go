package desired

import (
	"fmt"
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/steptree"
)

func TestAnOrderNamesThePMIParentOfTheRecordedTree(t *testing.T) {
	tree := steptree.Tree{Nodes: 20, Width: 2}
	for _, width := range []uint32{0, 2} {
		v := wideGang(uint32(tree.Nodes))
		step := v.steps[0]
		step.Prepared = nil
		for i := range tree.Nodes {
			p := &apiv1.PreparedNode{Node: uint32(i + 1), Address: fmt.Sprint("host", i)}
			if len(tree.Children(i)) > 0 {
				p.PmiPort = uint32(4000 + i)
			}
			step.Prepared = append(step.Prepared, p)
		}
		step.Prepared[0].PmiWidth = width
		slices.Reverse(step.Prepared) // An attempt may list the nodes in another order than its step.
		for i := range tree.Nodes {
			want := ""
			if width > 0 && i > 0 {
				want = fmt.Sprintf("host%d:%d", tree.Parent(i), 4000+tree.Parent(i))
			}
			got := desired(v, uint32(i+1), nil)[0].Steps[0]
			if got.PmiWidth != width || got.PmiParent != want || got.PmiPort != 4000 {
				t.Errorf("node %d: width %d, parent %q, root port %d; want %d and %q", i, got.PmiWidth, got.PmiParent, got.PmiPort, width, want)
			}
		}
	}
}
