package desired

import (
	"cmp"
	"net"
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/steptree"
)

// orderPMITree tells a node its place in the tree of process managers, if the step's start has recorded one. It reads only
// that record, so all nodes get the same tree, whatever happens to the setting meanwhile.
func orderPMITree(view desiredView, d *nodev1.DesiredStep, step *apiv1.Step, layout *stepLayout) {
	if d.PmiPort == 0 {
		return
	}
	d.PmiWidth = findPMIListener(step, layout, 0).GetPmiWidth()
	if d.PmiWidth == 0 || d.NodeIndex == 0 {
		return
	}
	tree := steptree.Tree{Nodes: len(layout.tasks), Width: int(d.PmiWidth)}
	if parent := findPMIListener(step, layout, tree.Parent(int(d.NodeIndex))); parent != nil {
		host := cmp.Or(parent.Address, view.Node(parent.Node).GetSpec().GetTaskAddress())
		d.PmiParent = net.JoinHostPort(host, strconv.Itoa(int(parent.PmiPort)))
	}
}

// findPMIListener returns the report of the step's node with that index; nil if it has no PMI port. The search begins at the
// index, where the report is unless nodes repeat or the attempt has them in another order.
func findPMIListener(step *apiv1.Step, layout *stepLayout, index int) *apiv1.PreparedNode {
	for i := range step.Prepared {
		p := step.Prepared[(index+i)%len(step.Prepared)]
		if p.PmiPort != 0 && layout.spots[p.Node].index == index {
			return p
		}
	}
	return nil
}
