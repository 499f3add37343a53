package control

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// A fault must last this long, or the pool's idle time if that is shorter, before the machine is replaced.
const (
	// healthPatience lets a health check run again and clear its condition.
	healthPatience = 5 * time.Minute
	// lossPatience lets a machine that restarted join again.
	lossPatience = time.Minute
)

// automatic is Node.reason_by for what no operator decided.
const automatic = "muster"

// releaseFaulty hands back the machines whose fault has lasted, the oldest fault first, as far as the pool's rate allows.
func (c *poolCheck) releaseFaulty(notBefore time.Time) {
	var due []*apiv1.Node
	for _, n := range c.up {
		patience, isFaulty := classifyFault(n)
		if !isFaulty || !c.isEmpty(n) {
			continue
		}
		if c.hasCome(n.ReasonTime.AsTime().Add(min(patience, c.idleTime()))) && c.hasCome(notBefore) {
			due = append(due, n)
		}
	}
	slices.SortStableFunc(due, func(a, b *apiv1.Node) int { return a.ReasonTime.AsTime().Compare(b.ReasonTime.AsTime()) })
	allowed := min(len(due), c.ReplacementsLeft(c.now))
	c.release(due, apiv1.PowerCause_POWER_CAUSE_REPLACEMENT, allowed)
	c.beingReplaced += allowed
	if allowed == len(due) || !c.replacesNodes() {
		return
	}
	if recent := c.RecentReplacements(c.now); len(recent) > 0 {
		c.changes.wakeAt(recent[0].AsTime().Add(pools.ReplacementWindow))
	}
	var names []string
	for _, n := range due[allowed:] {
		names = append(names, n.Spec.Name)
	}
	c.changes.unreplaced = append(c.changes.unreplaced, fmt.Sprintf("%s in pool %s", foldNames(names), c.Config.Name))
}

func (c *poolCheck) replacesNodes() bool { return c.Config.GetMaxReplacementsPerHour() > 0 }

// isEmpty reports whether deleting a node's machine ends no job. A lost node cannot confirm the cleanup of attempts that have ended.
func (c *poolCheck) isEmpty(n *apiv1.Node) bool {
	if n.State == apiv1.NodeState_NODE_STATE_UP {
		return len(n.Owners) == 0
	}
	return !liveness.RunsWork(c.view, n.Number)
}

// classifyFault reports whether a node's machine is faulty, and how long the fault may take to end by itself.
// What an operator has drained or marked down is not faulty.
func classifyFault(n *apiv1.Node) (patience time.Duration, isFaulty bool) {
	switch {
	case n.Reboot != nil:
		return 0, false
	case n.DrainCause == apiv1.DrainCause_DRAIN_CAUSE_SITE_SCRIPT:
		return healthPatience, true
	case n.DrainedByHealth:
		return healthPatience, slices.ContainsFunc(n.Conditions, drainsForGood)
	case n.ReasonBy != automatic:
		return 0, false
	case n.Drain && n.ResumeTime == nil: // It keeps failing, or has lost hardware.
		return 0, true
	}
	return lossPatience, n.State == apiv1.NodeState_NODE_STATE_DOWN
}

// drainsForGood reports whether a condition keeps the whole node drained until its check clears it.
func drainsForGood(condition *apiv1.Condition) bool {
	isSet := func(word uint64) bool { return word != 0 }
	namesDevices := slices.ContainsFunc(condition.GpuMask, isSet) || slices.ContainsFunc(condition.CpuMask, isSet)
	hasFailed := condition.Severity == apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED
	return hasFailed && !namesDevices && !condition.Waived && condition.Expires == nil
}

// releaseIdle releases the idle nodes above the pool's maximum at once, and others after the idle time.
func (c *poolCheck) releaseIdle(neededAt map[uint32]time.Time) {
	aboveMaximum := c.Counts.Active() - int(c.Config.MaxNodes)
	var withdrawn, due []*apiv1.Node
	for _, n := range c.releasableIdleNodes() {
		if c.isNeededSoon(neededAt, n) {
			continue
		}
		isDue := len(withdrawn)+len(due) < aboveMaximum || c.hasCome(idleSince(n).Add(c.idleTime()))
		if isDue && pools.IsWithdrawn(n) {
			withdrawn = append(withdrawn, n)
		} else if isDue {
			due = append(due, n)
		}
	}
	// Faulty nodes and those that may never come up do not let another node go.
	aboveMinimum := -int(c.Config.MinNodes)
	for _, n := range c.up {
		if !c.needsReplacement(n) && !pools.IsWithdrawn(n) {
			aboveMinimum++
		}
	}
	c.release(withdrawn, apiv1.PowerCause_POWER_CAUSE_IDLE, len(withdrawn))
	c.release(due, apiv1.PowerCause_POWER_CAUSE_IDLE, max(aboveMaximum-len(withdrawn), aboveMinimum))
}

// releasableIdleNodes returns the nodes that may be released as idle, in the order in which they should go.
func (c *poolCheck) releasableIdleNodes() []*apiv1.Node {
	var idle []*apiv1.Node
	for _, n := range c.up {
		isIdle := len(n.Owners) == 0 && n.Reboot == nil
		if isIdle && !c.needsReplacement(n) && c.mayRelease(n, apiv1.PowerCause_POWER_CAUSE_IDLE) {
			idle = append(idle, n)
		}
	}
	slices.SortStableFunc(idle, compareForRelease)
	return idle
}

// needsReplacement reports whether only releaseFaulty may release a node. Releasing a faulty node as idle, and requesting one for
// the next job, would get round the rate of replacements.
func (c *poolCheck) needsReplacement(n *apiv1.Node) bool {
	_, isFaulty := classifyFault(n)
	return isFaulty && c.replacesNodes()
}

// isNeededSoon reports whether a pending job needs a node before the node could be released and come up again.
func (c *poolCheck) isNeededSoon(neededAt map[uint32]time.Time, n *apiv1.Node) bool {
	needed, isNeeded := neededAt[n.Number]
	return isNeeded && needed.Before(c.now.Add(c.bootTimeout()))
}

// compareForRelease puts nodes that can take no job first, and then those that have been idle longest.
func compareForRelease(a, b *apiv1.Node) int {
	isUsable := func(n *apiv1.Node) bool { return n.State == apiv1.NodeState_NODE_STATE_UP && !n.Drain }
	switch {
	case isUsable(a) == isUsable(b):
		return idleSince(a).Compare(idleSince(b))
	case isUsable(a):
		return 1
	}
	return -1
}

// idleSince is when a node without work joined, or had work last.
func idleSince(n *apiv1.Node) time.Time {
	joined, busy := n.Power.Since.AsTime(), n.LastBusyTime.AsTime()
	if busy.After(joined) {
		return busy
	}
	return joined
}

// mayRelease asks what Apply will ask. A reserved node is checked again when its reservation ends.
func (c *poolCheck) mayRelease(n *apiv1.Node, cause apiv1.PowerCause) bool {
	obstacle := c.ReleaseObstacle(n, cause, c.book, c.now)
	if obstacle == pools.Reserved {
		span, _ := reserve.At(c.UpcomingReservation(n, c.book, c.now), c.now.Unix())
		c.changes.wakeAt(time.Unix(span.End, 0))
	}
	return obstacle == pools.NoObstacle
}

// release hands back the first candidates that have no obstacle, at most limit.
func (c *poolCheck) release(candidates []*apiv1.Node, cause apiv1.PowerCause, limit int) {
	var nodes []*apiv1.Node
	for _, n := range candidates {
		if len(nodes) < limit && c.mayRelease(n, cause) {
			nodes = append(nodes, n)
			c.NoteRelease(n)
		}
	}
	step := &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: cause}}
	c.up = c.propose(&logv1.ChangePower{Step: step}, nodes, c.up)
}
