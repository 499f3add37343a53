package state

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/level"
)

// forgetMost is the size of the largest cluster whose peer lists omit nodes that are down: up to this size every node is told at once, and
// no node asks only a sample. In a larger cluster, a new list for every agent after each loss costs too much.
const forgetMost = 256

// LostLimit is how many nodes may be without a lease before the leader stops declaring nodes lost. By default it is a fifth of the
// powered nodes, and at least one. The leader and the agents must count alike.
func (v *View) LostLimit() uint32 {
	share := uint64(v.PoweredNodeCount()) * uint64(v.Settings().GetLostLimitPercent())
	return uint32(max(1, (share+99)/100))
}

// Forgotten tells whether a node is left out of the peer books: it is down, so who falls silent later did not vanish together with it, and whether it
// has a lease does not matter to them. The leader stops counting such a node for those who have a book without it.
func (v *View) Forgotten(n *apiv1.Node) bool {
	return v.Forgets() && n.State == apiv1.NodeState_NODE_STATE_DOWN
}

// Forgets tells whether peer books leave out nodes that are down.
func (v *View) Forgets() bool {
	return v.Level() >= level.PeersOmitDownNodes && v.PoweredNodeCount() <= forgetMost
}
