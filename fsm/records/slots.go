package records

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Slot is one node of a placement. The nodes of share mean nothing.
type Slot struct {
	Node, Epoch uint32
	Share       *apiv1.NodeGroup
}

// SlotsOf returns the nodes of a placement in rank order.
func SlotsOf(p *apiv1.Placement) []Slot {
	slots := make([]Slot, 0, len(p.GetEpochs()))
	for _, g := range p.GetGroups() {
		for _, node := range g.Nodes {
			slots = append(slots, Slot{Node: node, Epoch: p.Epochs[len(slots)], Share: g})
		}
	}
	return slots
}

// PlacementOf is the inverse of SlotsOf.
func PlacementOf(slots []Slot) *apiv1.Placement {
	p := &apiv1.Placement{}
	for i, s := range slots {
		if g := s.Share; i == 0 || !isSameShare(g, slots[i-1].Share) {
			p.Groups = append(p.Groups, &apiv1.NodeGroup{
				CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Tasks: g.Tasks, Gres: g.Gres, Component: g.Component,
			})
		}
		last := p.Groups[len(p.Groups)-1]
		last.Nodes, p.Epochs = append(last.Nodes, s.Node), append(p.Epochs, s.Epoch)
	}
	return p
}

func isSameShare(a, b *apiv1.NodeGroup) bool {
	hasSameDevices := slices.Equal(a.CpuMask, b.CpuMask) && slices.Equal(a.GpuMask, b.GpuMask) && shape.GresEqual(a.Gres, b.Gres)
	return hasSameDevices && a.MemoryMb == b.MemoryMb && a.Tasks == b.Tasks && a.Component == b.Component
}

// CountNodes returns the number of nodes in a placement, which may be nil.
func CountNodes(p *apiv1.Placement) (count int) {
	for _, g := range p.GetGroups() {
		count += len(g.Nodes)
	}
	return count
}

// IndexesOf returns the slot of each node. It is only looked up.
func IndexesOf(slots []Slot) map[uint32]int {
	indexes := make(map[uint32]int, len(slots))
	for i, s := range slots {
		indexes[s.Node] = i
	}
	return indexes
}
