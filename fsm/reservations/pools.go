package reservations

import (
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// poolAllowance is how many more powered-down nodes of each pool a reservation may choose, so that all of its nodes can be up at once.
type poolAllowance map[string]int

// newPoolAllowance sets aside the nodes that the reservation has already. old may be nil.
func newPoolAllowance(v *state.View, old *apiv1.Reservation) poolAllowance {
	allowance := poolAllowance{}
	for _, pool := range pools.All(v) {
		allowance[pool.Config.Name] = pool.Headroom()
	}
	for _, number := range old.GetNodes() {
		if power := v.Node(number).GetPower(); power.GetState() == pools.Down {
			allowance[power.Pool]--
		}
	}
	return allowance
}

// take reports whether one more node may be chosen, and counts it.
func (a poolAllowance) take(n *apiv1.Node) bool {
	if n.GetPower().GetState() != pools.Down {
		return true
	}
	a[n.Power.Pool]--
	return a[n.Power.Pool] >= 0
}

// hasRoomFor is take without the counting.
func (a poolAllowance) hasRoomFor(n *apiv1.Node) bool {
	return n.GetPower().GetState() != pools.Down || a[n.Power.Pool] > 0
}

// canBeReserved reports whether a node is in service, or its pool can bring it up.
func canBeReserved(n *apiv1.Node) bool {
	return !n.Drain && (n.State == apiv1.NodeState_NODE_STATE_UP || (pools.IsOff(n) && len(n.Owners) == 0))
}
