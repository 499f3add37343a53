package node

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A restore is settled without the nodes that it does not know. So the agent keeps unknown work from before a restore for
// adoption.Wait, and goes on reporting it. The controllers adopt it once all its nodes have reported, or order its end if they never can.

const ownerAdoption = "adoption"

// mayBeAdoptedLate reports whether an attempt that no order names is kept for adoption. a.mu is held.
func (a *Agent) mayBeAdoptedLate(key attemptKey, at *attempt) bool {
	isDescribable := at.recordedOrder() != nil || at.started != nil
	if key.incarnation >= a.restore.incarnation || !at.hasStarted() || at.ended || at.reaping || !isDescribable {
		return false
	}
	if a.restore.deadline.IsZero() {
		a.restore.deadline = time.Now().Add(adoption.Wait)
	}
	return time.Now().Before(a.restore.deadline)
}

// keepForAdoption records which attempts are kept, and keeps the node's condition up to date. a.mu is held.
func (a *Agent) keepForAdoption(kept []attemptKey) {
	slices.SortFunc(kept, func(x, y attemptKey) int { return cmp.Compare(x.job, y.job) })
	sameJob := func(x, y attemptKey) bool { return x.job == y.job }
	if slices.EqualFunc(kept, a.restore.kept, sameJob) {
		return
	}
	if len(kept) < len(a.restore.kept) {
		a.checkpoints.Retell() // the controllers dropped what was reported before the adoption
	}
	a.restore.kept, a.restore.reported = kept, 0
	a.news.Notify()
	var found []*apiv1.Condition
	if len(kept) > 0 {
		var jobs []uint32
		for _, key := range kept[:min(len(kept), maxNamedJobs)] {
			jobs = append(jobs, key.job)
		}
		found = append(found, adoption.Condition(ownerAdoption, a.cfg.Spec.GetCpus(), jobs, a.restore.deadline))
	}
	a.health.conditions.Replace(ownerAdoption, found)
}

// lateInventory describes the attempts that are kept for adoption. a.mu is held.
func (a *Agent) lateInventory() *logv1.Inventory {
	inventory := &logv1.Inventory{Incarnation: a.restore.incarnation}
	blobRoom := maxInventoryBlobBytes
	for _, key := range a.restore.kept {
		if at := a.attempts[key]; at != nil {
			inventory.Live = append(inventory.Live, a.describeLive(at, &blobRoom))
		}
	}
	return inventory
}
