package mirror

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// Pools translates the node pools; nil if there are none.
func Pools(v *fsm.View) []sched.Pool {
	var all []sched.Pool
	for _, config := range v.Configuration().GetNodePools() {
		status := pools.Status(v, config.Name)
		all = append(all, sched.Pool{
			Name: config.Name, MaxNodes: config.MaxNodes, BootTimeS: cmp.Or(config.BootTimeoutS, pools.DefaultBootTimeoutS),
			RetryAt: Time(status.RetryTime), Failure: status.FailureMessage,
		})
	}
	return all
}

// followPools takes in the pools if their configuration or status changed.
func (m *Mirror) followPools(v *fsm.View) {
	at := [2]state.Rev{state.RevOf(v.ConfigurationRevision()), v.EntriesChanged(state.EntryPool)}
	if at != m.poolsAt {
		m.view.SetPools(Pools(v))
		m.poolsAt = at
	}
}

var plannedPowerState = map[apiv1.PowerState]sched.PowerState{
	pools.Up: sched.PowerUp, pools.Starting: sched.PowerStarting, pools.Down: sched.PowerDown, pools.Stopping: sched.PowerStopping,
}

// translatePower writes the power state of a pool's node into its translation. A node without a machine is DOWN in the
// cluster's state; the planner gets the state that the node will have after a boot.
func translatePower(n *apiv1.Node, node *sched.Node) {
	power := n.Power
	node.Power = sched.Power{
		Pool: power.Pool, State: plannedPowerState[power.State], Since: Time(power.Since), Request: power.Request, Job: sched.JobID(power.JobId),
		Failed: power.Cause == apiv1.PowerCause_POWER_CAUSE_REQUEST_FAILED,
	}
	if !pools.IsOff(n) {
		if power.ReleaseWhenIdle && node.State == sched.NodeUp { // It would never become idle if it got new work.
			node.State, node.Reason = sched.NodeDrained, "it is released once it is idle"
		}
		return
	}
	node.Profile = "" // A new machine may have any.
	node.Reason, node.Suspect, node.AgentAway, node.Untested = "", false, false, false
	switch {
	case n.Drain:
		node.State, node.Reason = sched.NodeDrained, n.Reason
	case len(n.Owners) > 0:
		node.State, node.Reason = sched.NodeDown, "cleanup of its last jobs is not confirmed"
	default:
		node.State = sched.NodeUp
	}
}
