package control

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/proto/constraint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// putScriptNodeFirst moves the first node with the features of --batch to the front of a new placement, where the script runs.
func putScriptNodeFirst(v *fsm.View, job uint32, p *apiv1.Placement) {
	text := v.Job(job).GetSpec().GetResources().GetBatchConstraint()
	if text == "" {
		return
	}
	wanted, err := constraint.Parse(text)
	if err != nil {
		return
	}
	hasFeatures := func(node uint32) bool { return wanted.Fits(v.Node(node).GetSpec().GetFeatures()) }
	before := 0
	for _, group := range p.Groups {
		i := slices.IndexFunc(group.Nodes, hasFeatures)
		if group.Component != 0 || before == 0 && i == 0 {
			return
		}
		if i < 0 {
			before += len(group.Nodes)
			continue
		}
		first := proto.CloneOf(group)
		first.Nodes = []uint32{group.Nodes[i]}
		group.Nodes = slices.Delete(group.Nodes, i, i+1)
		p.Groups = slices.DeleteFunc(slices.Insert(p.Groups, 0, first), func(g *apiv1.NodeGroup) bool { return len(g.Nodes) == 0 })
		p.Epochs = slices.Concat(p.Epochs[before+i:before+i+1], p.Epochs[:before+i], p.Epochs[before+i+1:])
		return
	}
}
