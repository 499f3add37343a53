package pools

import (
	"time"

	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Obstacle says why a node may not be released.
type Obstacle uint8

// The obstacles, in the order in which they are checked.
const (
	// NoObstacle: the node may be released.
	NoObstacle Obstacle = iota
	// AlreadyReleased: the node is powered down or stopping.
	AlreadyReleased
	// RestoreOpen: the state was restored, and the node may run jobs that it has not reported yet.
	RestoreOpen
	// AwaitsAdoption: the node runs jobs that a restore has lost, or has only just joined and may.
	AwaitsAdoption
	// Busy: the node runs a job, is a spare, is kept for a restart, or has not confirmed cleanup.
	Busy
	// Reserved: the node is in an advance reservation now or soon.
	Reserved
	// KeptByName: the node is in keep_nodes.
	KeptByName
	// AtMinimum: the pool would fall below min_nodes.
	AtMinimum
	// ReplacementsExhausted: max_replacements_per_hour is reached.
	ReplacementsExhausted
)

// ReleaseObstacle returns what forbids releasing a node of the pool for a cause. It does not look at how long the node was idle.
//
// A lost node may be released in spite of its owners, except for being idle: deleting its machine is what fences it.
func (p *Pool) ReleaseObstacle(n *apiv1.Node, cause apiv1.PowerCause, book *reserve.Book, now time.Time) Obstacle {
	isReplacement := cause == apiv1.PowerCause_POWER_CAUSE_REPLACEMENT
	isUnusable := isReplacement || cause == apiv1.PowerCause_POWER_CAUSE_EVICTED
	isUnneeded := !isUnusable && cause != apiv1.PowerCause_POWER_CAUSE_OPERATOR
	mayFence := !isUnneeded && n.State == apiv1.NodeState_NODE_STATE_DOWN
	restore := p.view.Rollback().GetRestore()
	switch {
	case n.Power.State == Down || n.Power.State == Stopping:
		return AlreadyReleased
	case restore != nil && restore.SettleTime == nil:
		return RestoreOpen
	case restore != nil && !mayFence && (adoption.Find(n) != nil || (isUnneeded && hasJustJoinedUnasked(n, now))):
		return AwaitsAdoption
	case len(n.Owners) > 0 && !mayFence:
		return Busy
	case !isUnusable && p.UpcomingReservation(n, book, now) != nil:
		return Reserved
	case isUnneeded && p.keep[n.Spec.Name]:
		return KeptByName
	case isUnneeded && p.isNeededForMinimum(n, cause):
		return AtMinimum
	case isReplacement && p.ReplacementsLeft(now) == 0:
		return ReplacementsExhausted
	}
	return NoObstacle
}

// firstReportTime is ample for a machine to report its work after its join, which takes two Syncs.
const firstReportTime = time.Minute

func hasJustJoinedUnasked(n *apiv1.Node, now time.Time) bool {
	return n.Power.State == Up && n.Power.Request == 0 && now.Before(n.Power.Since.AsTime().Add(firstReportTime))
}

// isNeededForMinimum reports whether the minimum forbids a release. In a pool with more names than machines, the leader may release
// an idle node to make room for another name, and fills the minimum afterwards.
func (p *Pool) isNeededForMinimum(n *apiv1.Node, cause apiv1.PowerCause) bool {
	hasSpareNames := p.Counts.Down+p.Counts.Machines() > int(p.Config.MaxNodes)
	maySwap := hasSpareNames && cause == apiv1.PowerCause_POWER_CAUSE_IDLE
	return !maySwap && !IsWithdrawn(n) && p.AboveMinimum() <= 0
}

// UpcomingReservation returns a reservation that needs a node before the node could be released and come up again, or nil.
// Maintenance needs no machine.
func (p *Pool) UpcomingReservation(n *apiv1.Node, book *reserve.Book, now time.Time) *apiv1.Reservation {
	cycleS := int64(p.Config.ReleaseTimeoutS) + int64(p.Config.BootTimeoutS)
	soon := reserve.Span{Begin: now.Unix(), End: now.Unix() + cycleS + 1}
	for _, r := range book.On(n.Number) {
		if !r.Maintenance && reserve.Meets(r, soon) {
			return r
		}
	}
	return nil
}
