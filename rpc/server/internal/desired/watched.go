package desired

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// watchedPeers returns the nodes to which a placement's node watches the network: the next two in rank order, and the opposite one.
// That covers every pair of up to seven nodes, and any split of more into groups, at a cost that does not grow with the job.
func watchedPeers(view desiredView, placement *apiv1.Placement, index int) []*nodev1.Peer {
	count := records.CountNodes(placement)
	var peers []*nodev1.Peer
	for _, distance := range slices.Compact([]int{1, 2, max(2, count/2)}) {
		if distance >= count {
			break
		}
		node := view.Node(nodeAt(placement, (index+distance)%count))
		if node.GetState() != apiv1.NodeState_NODE_STATE_UP { // A job with --no-kill goes on without it.
			continue
		}
		withoutKeeper := &apiv1.NodeSpec{AgentAddress: node.Spec.GetAgentAddress(), TaskAddress: node.Spec.GetTaskAddress()}
		peers = append(peers, &nodev1.Peer{Name: node.Spec.GetName(), Addresses: outage.AgentAddresses(withoutKeeper)})
	}
	return peers
}

// nodeAt returns the number of the node at an index in rank order.
func nodeAt(placement *apiv1.Placement, index int) uint32 {
	for _, group := range placement.GetGroups() {
		if index < len(group.Nodes) {
			return group.Nodes[index]
		}
		index -= len(group.Nodes)
	}
	return 0
}
