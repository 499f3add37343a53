package launch

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A log entry has room for 13 bytes for each node of the widest job. So the leader packs the lists of a wide job that have a message
// for each node, and Apply unpacks them.

// maxUnpacked is the longest list that is proposed as it is. With the longest addresses it takes half of an entry.
const maxUnpacked = 512

// MustPack reports whether the leader packs a list of this length.
func MustPack(v *state.View, length int) bool {
	return length > maxUnpacked && v.Level() >= level.PackedLaunches
}

// PackPrepared returns the fields of a start for nodes that are in rank order.
func PackPrepared(v *state.View, prepared []*apiv1.PreparedNode) (listed []*apiv1.PreparedNode, packed *logv1.PackedPorts) {
	if !MustPack(v, len(prepared)) {
		return prepared, nil
	}
	packed = &logv1.PackedPorts{Nodes: uint32(len(prepared))}
	for i, n := range prepared {
		if i == 0 || n.Port != 0 || n.Address != v.Node(n.Node).GetSpec().GetTaskAddress() {
			listed = append(listed, n)
		}
		packed.AlivePorts, packed.PmiPorts = append(packed.AlivePorts, n.AlivePort), append(packed.PmiPorts, n.PmiPort)
	}
	packed.AlivePorts, packed.PmiPorts = trimZeros(packed.AlivePorts), trimZeros(packed.PmiPorts)
	return listed, packed
}

func trimZeros(ports []uint32) []uint32 {
	for len(ports) > 0 && ports[len(ports)-1] == 0 {
		ports = ports[:len(ports)-1]
	}
	return ports
}

// UnpackPrepared undoes PackPrepared, but leaves out the addresses that the nodes' records have: every step would store them again. It
// returns nil if the ports are those of another number of nodes.
func UnpackPrepared(p *apiv1.Placement, listed []*apiv1.PreparedNode, packed *logv1.PackedPorts) []*apiv1.PreparedNode {
	if packed == nil {
		return listed
	}
	nodes := records.NodesOf(p)
	if int(packed.Nodes) != len(nodes) {
		return nil
	}
	prepared := make([]*apiv1.PreparedNode, len(nodes))
	for i, node := range nodes {
		if len(listed) > 0 && listed[0].Node == node {
			prepared[i], listed = listed[0], listed[1:]
			continue
		}
		prepared[i] = &apiv1.PreparedNode{Node: node, AlivePort: portAt(packed.AlivePorts, i), PmiPort: portAt(packed.PmiPorts, i)}
	}
	return append(prepared, listed...) // CheckPrepared refuses any that are left.
}

func portAt(ports []uint32, index int) uint32 {
	if index < len(ports) {
		return ports[index]
	}
	return 0
}

// PackPlacement returns the fields of a command for a placement. Neighbours of unlike hardware or load each have their own group, but
// few of these shares are distinct.
func PackPlacement(v *state.View, p *apiv1.Placement) (packed *apiv1.Placement, groupOfNode []uint32) {
	if !MustPack(v, len(p.GetGroups())) {
		return p, nil
	}
	packed = &apiv1.Placement{Epochs: p.Epochs}
	indexOfShare := map[string]int{}
	for _, g := range p.Groups {
		share := shareOf(g)
		key, _ := proto.MarshalOptions{Deterministic: true}.Marshal(share) // Its only text is names of the state.
		index, isKnown := indexOfShare[string(key)]
		if !isKnown {
			index = len(packed.Groups)
			indexOfShare[string(key)], packed.Groups = index, append(packed.Groups, share)
		}
		packed.Groups[index].Nodes = append(packed.Groups[index].Nodes, g.Nodes...)
		groupOfNode = append(groupOfNode, slices.Repeat([]uint32{uint32(index)}, len(g.Nodes))...)
	}
	return packed, groupOfNode
}

// UnpackPlacement undoes PackPlacement. It returns nil if the two fields do not agree.
func UnpackPlacement(packed *apiv1.Placement, groupOfNode []uint32) *apiv1.Placement {
	if len(groupOfNode) == 0 {
		return packed
	}
	if len(groupOfNode) != len(records.NodesOf(packed)) {
		return nil
	}
	p := &apiv1.Placement{Epochs: packed.Epochs}
	taken := make([]int, len(packed.Groups))
	for i, index := range groupOfNode {
		if int(index) >= len(taken) || taken[index] == len(packed.Groups[index].Nodes) {
			return nil
		}
		if i == 0 || index != groupOfNode[i-1] {
			p.Groups = append(p.Groups, shareOf(packed.Groups[index]))
		}
		last := p.Groups[len(p.Groups)-1]
		last.Nodes = append(last.Nodes, packed.Groups[index].Nodes[taken[index]])
		taken[index]++
	}
	return p
}

// shareOf returns a group without its nodes.
func shareOf(g *apiv1.NodeGroup) *apiv1.NodeGroup {
	return &apiv1.NodeGroup{CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Tasks: g.Tasks, Gres: g.Gres, Component: g.Component}
}
