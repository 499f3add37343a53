package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A node outside a pool evicts its jobs when its machine shuts down. From level.KeptBounds that costs no more than a sudden loss of
// the node would: the jobs keep their other nodes, and the node's next boot returns it to service.

// returnsAfterEviction is false for a pool's node, which is released.
func returnsAfterEviction(v *View, n *apiv1.Node) bool {
	return v.Level() >= level.KeptBounds && n.Power == nil
}

func isShuttingDown(v *View, n *apiv1.Node) bool {
	return returnsAfterEviction(v, n) && n.GetStopDeadline().GetIsEviction()
}

// keepsNodesAtShutdown reports whether one of an attempt's nodes shuts down, and the job would keep the others after a failure.
func keepsNodesAtShutdown(v *View, a *apiv1.Attempt) bool {
	nodes := records.NodesOf(a.Placement)
	isLeaving := func(number uint32) bool { return isShuttingDown(v, v.Node(number)) }
	return v.Job(a.JobId).Spec.AutomaticRecovery && len(nodes) > 1 && slices.ContainsFunc(nodes, isLeaving)
}

// concludeShutdown is for a node that has joined with a new boot. It ends only the drain that the node has set itself.
func (m *Machine) concludeShutdown(n *apiv1.Node) {
	if !isShuttingDown(&m.s.View, n) {
		return
	}
	m.changeNode(n, func(n *apiv1.Node) {
		n.StopDeadline = nil
		if hasLastingDrain(n) && n.DrainCause == noDrainCause && n.ReasonBy == n.Spec.Name {
			undrain(n)
		}
	})
}
