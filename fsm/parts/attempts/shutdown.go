package attempts

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ReturnsAfterEviction is false for a pool's node, which is released.
func ReturnsAfterEviction(v *state.View, n *apiv1.Node) bool {
	return v.Level() >= level.KeptBounds && n.Power == nil
}

// IsShuttingDown reports whether a node evicts its jobs, and returns to service with its next boot.
func IsShuttingDown(v *state.View, n *apiv1.Node) bool {
	return ReturnsAfterEviction(v, n) && n.GetStopDeadline().GetIsEviction()
}

// keepsNodesAtShutdown reports whether one of an attempt's nodes shuts down, and the job would keep the others after a failure.
func keepsNodesAtShutdown(v *state.View, a *apiv1.Attempt) bool {
	nodes := records.NodesOf(a.Placement)
	isLeaving := func(number uint32) bool { return IsShuttingDown(v, v.Node(number)) }
	return v.Job(a.JobId).Spec.AutomaticRecovery && len(nodes) > 1 && slices.ContainsFunc(nodes, isLeaving)
}

// CanEvadeDrain reports whether an attempt has the notice of a drain, and can restart without waiting for other nodes. A shutdown
// gives too short a notice to give up the other nodes for it.
func CanEvadeDrain(v *state.View, a *apiv1.Attempt) bool {
	canMove := len(a.Kept) > 0 || records.IsElastic(v.Job(a.JobId)) || keepsNodesAtShutdown(v, a)
	return v.Level() >= level.Resizing && a.Notice.GetCause() == records.NoticeDrain && canMove
}
