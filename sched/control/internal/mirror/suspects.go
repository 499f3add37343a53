package mirror

import (
	"maps"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// patience is how long a job waits for other nodes before it accepts its suspects. It still has its kept nodes then.
func patience(v *fsm.View) sched.Time { return sched.Time(v.Settings().KeepNodesS) * 1000 / 2 }

// suspectTimers has jobs translated again when their patience ends, which changes nothing in the state.
type suspectTimers struct {
	now   sched.Time
	until map[uint32]sched.Time
}

// isStillAvoiding reports whether a waiting job still does without its suspects, and then notes until when.
func (s *suspectTimers) isStillAvoiding(v *fsm.View, j *apiv1.Job) bool {
	if j.Status.Completing {
		return true
	}
	until := max(Time(j.Status.EligibleTime), Time(j.Status.NotBefore)) + patience(v)
	if until <= max(s.now, Time(v.Now())) {
		return false
	}
	if s.until == nil {
		s.until = map[uint32]sched.Time{}
	}
	s.until[j.Id] = until
	return true
}

// FollowTime lets the jobs that have waited long enough have their suspects. v is the view of the last Follow.
func (m *Mirror) FollowTime(v *fsm.View, now sched.Time) {
	m.suspects.now = now
	m.expireNodeErrors(v, now)
	for _, id := range slices.Sorted(maps.Keys(m.suspects.until)) {
		if m.suspects.until[id] <= now {
			delete(m.suspects.until, id)
			m.followJob(v, id)
			m.followQuotaUse(v)
		}
	}
}

// NextWake returns when the planner or FollowTime next has something to do; sched.Never if neither has.
func (m *Mirror) NextWake() sched.Time {
	next := min(m.view.NextWake(), m.nodeErrors.nextExpiry())
	for _, until := range m.suspects.until {
		next = min(next, until)
	}
	return next
}

// hasOverdueVacancy reports whether a replica group has waited for a node beyond the job's patience. The state's time
// is recent, because the leases of a running job pass through the log.
func hasOverdueVacancy(v *fsm.View, a *apiv1.Attempt) bool {
	return slices.ContainsFunc(a.Membership.GetChanges(), func(c *apiv1.NodeChange) bool {
		isVacant := c.Replacement == "" && slices.Contains(a.Membership.Vacant, v.NodeByName(c.Node).GetNumber())
		return isVacant && Time(c.Time)+patience(v) <= Time(v.Now())
	})
}

// avoidSuspects excludes the nodes that a job has left because they kept failing first. Nothing has proven them bad, so the oldest
// suspects stay usable if the job needs them to have enough nodes.
func avoidSuspects(v *fsm.View, j *apiv1.Job, job *sched.Job, needed int) {
	var names []string
	for _, avoided := range j.Status.AvoidedNodes {
		for _, n := range pools.NodesOfSuspect(v, avoided) {
			isAvoidable := isInService(n) && !namesNode(j.Spec.Resources, n.Spec.Name)
			if isAvoidable && !isLastResort(v, j, job.Keep, n) && !slices.Contains(names, n.Spec.Name) {
				names = append(names, n.Spec.Name)
			}
		}
	}
	if len(names) == 0 {
		return
	}
	if hasWaitedInVain(v, j, job.Keep) {
		names = names[len(names)-1:]
	}
	members, surplus := v.PartitionNodes(j.Status.Partition), -needed
	for n := range v.Nodes() {
		if members.Has(n.Number) && isInService(n) && !slices.Contains(job.Request.Exclude, n.Spec.Name) {
			surplus++
		}
	}
	exclude(job, names[len(names)-min(len(names), max(0, surplus)):])
}

// hasWaitedInVain reports whether a job that keeps failing has got no replacement while it kept its nodes. It has failed without its
// earlier suspects too, so it takes those back. Otherwise a bug would leave it queued beside idle nodes, and never held.
func hasWaitedInVain(v *fsm.View, j *apiv1.Job, keep *sched.Keep) bool {
	last := v.Attempt(j.Id, j.Status.Attempt)
	hadKeptNodes := last.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE && len(last.Placement.Epochs) > len(last.Diagnosis.GetBlamedNodes())
	return keep == nil && hadKeptNodes && j.Status.StalledRestarts > 0
}

func isInService(n *apiv1.Node) bool {
	return n != nil && !n.Drain && (n.State == apiv1.NodeState_NODE_STATE_UP || n.Power != nil)
}

// isLastResort reports whether a restarting job may get a suspect back if no other node is free. It may while it makes progress there.
func isLastResort(v *fsm.View, j *apiv1.Job, keep *sched.Keep, n *apiv1.Node) bool {
	hasExcusedFailures := j.Status.Streak.GetExcused() > 0
	if keep == nil || j.Status.StalledRestarts > 0 || hasExcusedFailures {
		return false
	}
	return slices.ContainsFunc(keep.Groups, func(g sched.Group) bool { return slices.Contains(g.Nodes, sched.NodeID(n.Number)) })
}

// nodesNeeded returns the fewest nodes on which a job restarts.
func nodesNeeded(j *apiv1.Job, keep *sched.Keep) int {
	nodes := int(shape.Of(j.Spec.Resources).NodesMin)
	if keep != nil && !keep.Elastic {
		return max(nodes, int(j.Status.NumNodes))
	}
	return nodes
}
