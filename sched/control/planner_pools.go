package control

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
)

// plannedPools translates the node pools; nil if there are none.
func plannedPools(v *fsm.View) []sched.Pool {
	var all []sched.Pool
	for _, config := range v.Configuration().GetNodePools() {
		status := pools.Status(v, config.Name)
		all = append(all, sched.Pool{
			Name: config.Name, MaxNodes: config.MaxNodes, BootTimeS: cmp.Or(config.BootTimeoutS, pools.DefaultBootTimeoutS),
			RetryAt: millis(status.RetryTime), Failure: status.FailureMessage,
		})
	}
	return all
}

// followPools takes in the pools if their configuration or status changed.
func (m *mirror) followPools(v *fsm.View) {
	at := [2]state.Rev{state.RevOf(v.ConfigurationRevision()), v.EntriesChanged(state.EntryPool)}
	if at != m.poolsAt {
		m.view.SetPools(plannedPools(v))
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
		Pool: power.Pool, State: plannedPowerState[power.State], Since: millis(power.Since), Request: power.Request, Job: sched.JobID(power.JobId),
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

// requestCommand asks for the machines of one job.
func requestCommand(request *sched.NodeRequest) *logv1.Command {
	change := &logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{
		Cause: apiv1.PowerCause_POWER_CAUSE_JOB, JobId: uint32(request.Job),
	}}}
	for _, id := range request.Nodes {
		change.Nodes = append(change.Nodes, uint32(id))
	}
	slices.Sort(change.Nodes)
	return &logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}}
}

// publishPlan makes the outcome of a pass known to the other control loops and to questions. It precedes the proposals.
func (p *planning) publishPlan(d *sched.Decisions, at sched.Time) {
	outcome := &told{at: time.UnixMilli(int64(at)), promises: d.ExpectedStarts(), sawWholeQueue: !p.mirror.partial, swaps: d.Swaps()}
	if awaited := d.AwaitedNodes(); len(awaited) > 0 {
		outcome.awaited = make(map[uint32]time.Time, len(awaited))
		for id, from := range awaited {
			outcome.awaited[uint32(id)] = time.UnixMilli(int64(from))
		}
	}
	p.r.promise(d.Promised)
	p.r.told.Store(outcome)
}

// openRequests are the requests for nodes that Manual.Plan has returned and that the state does not show yet. Planning
// rests meanwhile, as it does while a leader waits for its proposals.
type openRequests struct {
	// before has one node of each request, with the number of the request that it had before.
	before map[uint32]uint64
	// until is when the remaining requests count as refused or lost.
	until time.Time
}

func (o *openRequests) add(v *fsm.View, change *logv1.ChangePower, at time.Time) {
	if o.before == nil {
		o.before = map[uint32]uint64{}
	}
	o.before[change.Nodes[0]] = v.RegisteredNode(change.Nodes[0]).GetPower().GetRequest()
	o.until = at.Add(refusedWait)
}

// areSettled reports whether every request is in the state or has timed out.
func (o *openRequests) areSettled(v *fsm.View, at time.Time) bool {
	for node, request := range o.before {
		if !at.Before(o.until) || v.RegisteredNode(node).GetPower().GetRequest() != request {
			delete(o.before, node)
		}
	}
	return len(o.before) == 0
}
