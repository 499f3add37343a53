package restore

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const ownerAdoption = "adoption"

// mayBeAdoptedLate reports whether an attempt that no order names is kept for adoption.
func (t *Tracker) mayBeAdoptedLate(key workorder.Key, at *Attempt) bool {
	isDescribable := at.Recorded != nil || at.Started != nil
	if key.Incarnation >= t.restore.incarnation || !at.hasStarted() || at.IsEnding || !isDescribable {
		return false
	}
	if t.restore.keptSince.IsZero() {
		t.restore.keptSince = time.Now()
	}
	return time.Now().Before(t.adoptionDeadline())
}

func (t *Tracker) adoptionDeadline() time.Time { return t.restore.keptSince.Add(t.AdoptionWait) }

// keepForAdoption records which attempts are kept, and keeps the node's condition up to date.
func (t *Tracker) keepForAdoption(kept []workorder.Key) {
	slices.SortFunc(kept, func(x, y workorder.Key) int { return cmp.Compare(x.Job, y.Job) })
	sameJob := func(x, y workorder.Key) bool { return x.Job == y.Job }
	if slices.EqualFunc(kept, t.restore.kept, sameJob) {
		return
	}
	if len(kept) < len(t.restore.kept) {
		t.cfg.Retell() // the controllers dropped what was reported before the adoption
	}
	t.restore.kept, t.restore.reported = kept, 0
	t.cfg.Sync()
	var found []*apiv1.Condition
	if len(kept) > 0 {
		var jobs []uint32
		for _, key := range kept[:min(len(kept), maxNamedJobs)] {
			jobs = append(jobs, key.Job)
		}
		found = append(found, adoption.Condition(ownerAdoption, t.cfg.Spec.GetCpus(), jobs, t.adoptionDeadline()))
	}
	t.cfg.Conditions.Replace(ownerAdoption, found)
}

// lateInventory describes the attempts that are kept for adoption.
func (t *Tracker) lateInventory() *logv1.Inventory {
	inventory := &logv1.Inventory{Incarnation: t.restore.incarnation}
	blobRoom := maxInventoryBlobBytes
	for _, key := range t.restore.kept {
		if at := t.cfg.Work.Describe(key); at != nil {
			inventory.Live = append(inventory.Live, t.describeLive(at, &blobRoom))
		}
	}
	return inventory
}
