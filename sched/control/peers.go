package control

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// judge decides about a node that was not heard of for a lease, and not for so long that it is lost by that alone. It is marked, so that its
// gang peers are asked whether they reach it. Attempts of which no other node does are broken; when nothing else is left there, the node is
// lost too. The caller holds mu, and has seen that not too many nodes are overdue.
func (l *liveness) judge(v *fsm.View, s *survey, n *apiv1.Node) {
	if v.Level() < level.Recovery {
		return
	}
	if !n.Suspect {
		s.declare("silent", n, 0, suspecting(n, true))
		return
	}
	goesOn, broke := false, false
	for a := range v.NodeAttempts(n.Number) {
		switch {
		case !live(a, n.Number):
			broke = broke || a.Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE && a.FaultNode == n.Spec.Name
		case l.unreached(v, s, a, n):
			s.declare(fmt.Sprintf("failed for job %d", a.JobId), n, a.JobId, breaking(a, n, l.lastSign(n),
				fmt.Sprintf("node %s did not respond for %v, and none of the job's other nodes can reach it", n.Spec.Name, s.lease)))
			goesOn = true // Until that is written.
		default:
			goesOn = true
		}
	}
	if broke && !goesOn {
		s.declare("lost", n, 0, losing(n, fmt.Sprintf("not responding for %v, which failed its jobs", s.lease)))
	}
}

// unreached tells whether every other node of a running attempt that has a lease says that it does not reach a node; there must be one. Jobs that
// go on without lost nodes are not ended by that.
func (l *liveness) unreached(v *fsm.View, s *survey, a *apiv1.Attempt, n *apiv1.Node) bool {
	if a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || v.Job(a.JobId).GetSpec().GetNoKill() {
		return false
	}
	tried := false
	for _, g := range a.Placement.GetGroups() {
		for _, number := range g.Nodes {
			if number == n.Number || s.silent[number] {
				continue
			}
			if peer := v.Node(number); peer.GetState() != apiv1.NodeState_NODE_STATE_UP {
				continue
			}
			if reached, known := l.lives[number].says(n, a); reached || !known {
				return false
			}
			tried = true
		}
	}
	return tried
}

// says returns what a node said of another one of its gang.
func (x *life) says(n *apiv1.Node, a *apiv1.Attempt) (reached, known bool) {
	if x == nil {
		return false, false
	}
	for _, f := range x.findings {
		if f.Node == n.Number && f.Epoch == n.Epoch && f.JobId == a.JobId && f.Fence.GetIncarnation() == a.Fence.Incarnation &&
			f.Fence.GetAttempt() == a.Fence.Attempt && f.Fence.GetPlacement() == a.Fence.Placement {
			return f.Reached, true
		}
	}
	return false, false
}
