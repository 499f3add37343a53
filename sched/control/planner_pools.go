package control

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
)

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
	outcome := &told{at: time.UnixMilli(int64(at)), promises: d.ExpectedStarts(), sawWholeQueue: !p.mirror.IsPartial(), swaps: d.Swaps()}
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
