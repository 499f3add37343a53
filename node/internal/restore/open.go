package restore

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/workorder"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// restoreState is what the agent knows of the last restore.
type restoreState struct {
	// open is the restore that waits for nodes; nil if there is none.
	open *logv1.Restore
	// noticed is when the agent first saw the restore, and reported when it last sent an inventory; both by the boot-time clock.
	noticed, reported time.Duration
	// lastJobID is the highest job id that the agent had heard of before.
	lastJobID uint32
	// access is what the node knew of hosts, operators and admins before.
	access formerAccess
	// retell is set until the checkpoints of running attempts have been reported again.
	retell bool
	// incarnation is that of the last restore according to the orders.
	incarnation uint64
	// kept are the attempts that await adoption after the restore is settled, by job. keptSince is when that wait began.
	kept      []workorder.Key
	keptSince time.Time
}

// noteRestore notices a restore that the node had not seen, and reports whether there is one.
func (t *Tracker) noteRestore(before, now *logv1.Position) bool {
	if now.GetRestoredIncarnation() <= before.GetRevision().GetIncarnation() {
		return false
	}
	t.cfg.Log.Warn("the controllers' state was restored; reporting what this node runs and has run", "incarnation", now.RestoredIncarnation)
	t.keepForAdoption(nil)
	t.restore = restoreState{incarnation: now.RestoredIncarnation, noticed: t.cfg.Now(), lastJobID: before.GetLastJobId(), retell: true}
	t.restore.access = formerAccess{rules: t.cfg.Hosts.Rules(), revision: before.GetRevision()}
	return true
}

// Follow takes in whether a restore is open, together with the orders of the same response.
func (t *Tracker) Follow(open *logv1.Restore, position *logv1.Position) {
	t.restore.incarnation = position.GetRestoredIncarnation()
	if open != nil && t.restore.open == nil {
		t.restore.reported, t.restore.retell = 0, true
		t.cfg.Sync()
	}
	t.restore.open = open
	if open == nil && t.restore.retell {
		t.cfg.Retell()
	}
	t.restore.retell = t.restore.retell && open != nil
}

// ordersDuringRestore leaves out of the orders the restored work that the node does not have: it may have run here and been
// forgotten.
func (t *Tracker) ordersDuringRestore(desired []*nodev1.DesiredAttempt) []*nodev1.DesiredAttempt {
	var orders []*nodev1.DesiredAttempt
	for _, order := range desired {
		at := t.cfg.Work.Describe(workorder.KeyOf(order))
		if order.GetWant() == nodev1.WorkState_WORK_STATE_ENDED {
			orders = append(orders, order)
			continue
		}
		if at == nil {
			continue
		}
		isRestoredLaunch := func(want *nodev1.DesiredStep) bool {
			isOld := want.GetStep().GetCreateTime().AsTime().Before(t.restore.open.GetTime().AsTime())
			return isOld && want.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED && at.Steps[want.GetStep().GetId()] == nil
		}
		if slices.ContainsFunc(order.GetSteps(), isRestoredLaunch) {
			order = proto.CloneOf(order)
			order.Steps = slices.DeleteFunc(order.Steps, isRestoredLaunch)
		}
		orders = append(orders, at.keepLongerTimeLimit(order))
	}
	return orders
}

// keepLongerTimeLimit returns an order that does not take back an extension of the time limit, which the controllers have yet to adopt.
func (at *Attempt) keepLongerTimeLimit(order *nodev1.DesiredAttempt) *nodev1.DesiredAttempt {
	longest := order.GetTimeLimitS()
	for _, s := range at.Steps {
		if s.Phase == reconcile.PhaseRunning {
			longest = max(longest, s.LimitS)
		}
	}
	if order.GetTimeLimitS() == 0 || longest == order.GetTimeLimitS() {
		return order
	}
	extended := proto.CloneOf(order)
	extended.TimeLimitS = longest
	return extended
}
