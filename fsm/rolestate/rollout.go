package rolestate

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A service is changed through extra replicas. An update adds one, restarts the others in place one by one, and then releases it. A
// drain adds one for each drained replica, and releases that. No ready replica is withdrawn unless as many as are wanted stay ready.

// roomPatienceS is how long an update waits for the nodes of its extra replica. The leader looks every second.
const roomPatienceS = 5

// census sorts the positions of a service's replicas that are not leaving.
type census struct {
	staying, drained []int
	// outdated are those with another version, apart from the extra replica.
	outdated []int
}

func (r *Role) takeCensus() (c census) {
	for position, replica := range r.State.Replicas {
		if replica.IsLeaving {
			continue
		}
		isExtra := len(c.staying)-len(c.drained) >= r.Wanted()
		c.staying = append(c.staying, position)
		if r.mustMove(position) {
			c.drained = append(c.drained, position)
		} else if replica.Version != r.State.Version && !isExtra {
			c.outdated = append(c.outdated, position)
		}
	}
	return c
}

func (r *Role) mustMove(position int) bool {
	nodes := r.NodesAt(position)
	return r.canMove() && !r.hasScript(position) && slices.ContainsFunc(nodes, func(node uint32) bool {
		return !records.IsVacant(r.Attempt, node) && (r.view.Node(node).GetDrain() || records.ReportOn(r.Attempt, node) != nil)
	})
}

func (r *Role) hasScript(position int) bool { return position == 0 && r.Component == 0 }

// countSlots returns the number of replicas that the role needs now, with the extra ones.
func (r *Role) countSlots(c census) int {
	count := r.Wanted() + len(c.drained)
	if r.IsUpdating() || len(c.outdated) > 0 {
		count++
	}
	return count
}

// CountMissing returns for how many more replicas the role needs nodes, and whether those replace drained ones.
func (r *Role) CountMissing() (count int, isForDrain bool) {
	if !r.Service || r.Shared != nil || jobroles.IsScript(r.Spec) {
		return 0, false
	}
	c := r.takeCensus()
	count = max(0, r.countSlots(c)-len(c.staying))
	return count, count <= len(c.drained)
}

// IsChanging reports whether replicas are being added, removed or replaced.
func (r *Role) IsChanging() bool {
	if !r.Service {
		return false
	}
	c := r.takeCensus()
	return r.countSlots(c) != r.Wanted() || len(c.staying) != r.Wanted() || len(c.staying) < len(r.State.Replicas)
}

// reviewUpdate ends an update that has succeeded, or that must be given up. The replicas then return to the old version in turn.
func (p *planner) reviewUpdate() {
	if !p.IsUpdating() {
		return
	}
	s, c := p.State, p.takeCensus()
	isNew := func(position int) bool { return s.Replicas[position].Version == s.Version }
	late := slices.IndexFunc(c.staying, func(position int) bool { return isNew(position) && !p.isServing(s.Replicas[position]) })
	failed := slices.IndexFunc(s.Replicas, func(replica *apiv1.Replica) bool { return replica.Version == s.Version && replica.Failures > 0 })
	switch {
	case failed >= 0:
		s.UpdateMessage = fmt.Sprintf("replica %d with the new program: %s", s.Replicas[failed].Id, s.Replicas[failed].Message)
	case late < 0 && len(c.outdated) == 0:
	case p.Shared == nil && !slices.ContainsFunc(c.staying, isNew) && p.hasPassed(s.UpdateTime, roomPatienceS):
		s.UpdateMessage = fmt.Sprintf("an update needs %d more nodes for a while, and the job gets none: none is free, or a limit forbids it; "+
			"scale the role down first, or submit the job with --spares", p.Size())
	case p.hasPassed(s.UpdateTime, jobroles.ReadyTimeoutS(p.JobRole)+jobroles.StopGraceS(p.JobRole)):
		s.UpdateMessage = fmt.Sprintf("a replica with the new program was not ready after %d s (--ready-timeout)", jobroles.ReadyTimeoutS(p.JobRole))
	default:
		return
	}
	if s.UpdateMessage != "" {
		s.Version = s.GetOldVersion()
	}
	s.OldVersion, s.UpdateTime, p.plan.EndsUpdate = nil, nil, true
}

// retireReplicas withdraws the replicas that are drained, outdated or surplus, as far as others can take their place.
func (p *planner) retireReplicas() {
	c, graceS := p.takeCensus(), jobroles.StopGraceS(p.JobRole)
	surplus := len(c.staying) - p.countSlots(c)
	if surplus < 0 && p.Shared != nil {
		AddReplicas(p.State, -surplus)
	}
	if len(c.drained)+len(c.outdated) == 0 && surplus <= 0 {
		return
	}
	spare := p.countServing() - p.Wanted()
	mayWithdraw := func(position int) bool {
		if !p.isServing(p.State.Replicas[position]) {
			return true
		}
		spare--
		return spare >= 0
	}
	for _, position := range c.drained[:max(0, min(len(c.drained), len(c.staying)-p.Wanted()))] {
		if mayWithdraw(position) {
			p.withdraw(position, graceS, "its node is drained").IsLeaving = true
		}
	}
	for _, position := range c.outdated {
		if p.isVersionProven() && mayWithdraw(position) {
			replica := p.withdraw(position, graceS, "it restarts with another program")
			replica.Version, replica.Failures = p.State.Version, 0
			p.noteUpdateProgress()
		}
	}
	isAnyWarmingUp := slices.ContainsFunc(c.staying, func(position int) bool { return p.isWarmingUp(p.State.Replicas[position]) })
	for _, position := range c.staying[len(c.staying)-max(0, surplus):] {
		if mayWithdraw(position) || !isAnyWarmingUp {
			p.withdraw(position, graceS, "the role does not need it any more").IsLeaving = true
		}
	}
}

// isVersionProven keeps an update from touching any replica before a new one is ready.
func (p *planner) isVersionProven() bool {
	return !p.IsUpdating() || slices.ContainsFunc(p.State.Replicas, func(replica *apiv1.Replica) bool {
		return replica.Version == p.State.Version && p.isServing(replica)
	})
}

func (p *planner) isWarmingUp(replica *apiv1.Replica) bool {
	return replica.Failures == 0 && (!replica.WasReady || replica.StopTime != nil)
}

func (p *planner) noteUpdateProgress() {
	if p.IsUpdating() {
		p.State.UpdateTime = p.now
	}
}
