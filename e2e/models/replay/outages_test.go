package replay

import (
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// sharedOutage is the latest outage of something that the training needs on every node.
type sharedOutage struct {
	// kind is noFault once the job trains again.
	kind fault
	end  time.Duration
	// showsOnFirstNode is set if rank 0 notices it first every time; otherwise any rank does.
	showsOnFirstNode bool
	// savedStep is that of the newest checkpoint when it began; 0 once the job has saved again.
	savedStep uint64
}

func (w *world) beginOutage(r *run, i interruption) {
	w.stall(r)
	w.outage = sharedOutage{kind: i.fault, end: w.elapsed + i.lasts, showsOnFirstNode: w.rng.IntN(2) == 0, savedStep: r.savedStep}
	w.failOfOutage(r)
}

func (w *world) isInOutage() bool { return w.elapsed < w.outage.end }

func (w *world) failOfOutage(r *run) {
	first := r.nodes[0]
	if !w.outage.showsOnFirstNode {
		first = w.anyOf(r)
	}
	w.failTasks(r, first)
}

// storageFault returns what an agent finds wrong with the training's directories; nil if nothing. No agent sees a service's outage.
func (w *world) storageFault() *apiv1.StorageFault {
	isNoticed := w.outage.kind == lostStorage || w.outage.kind == fullStorage && w.level >= level.OutlastedOutages
	if !w.isInOutage() || !isNoticed {
		return nil
	}
	found := &apiv1.StorageFault{Directory: "/ckpt", Message: string(w.outage.kind)}
	if w.outage.kind == fullStorage {
		found.NeededBytes = 1 << 40
	}
	return found
}

func (w *world) refuseToPrepare(a *apiv1.Attempt) {
	failed := &logv1.PrepareFailed{Sentence: string(w.outage.kind), StorageFault: w.storageFault()}
	for _, n := range w.nodesOf(a) {
		w.reportTask(n, a, &logv1.TaskReport{Event: &logv1.TaskReport_PrepareFailed{PrepareFailed: failed}})
	}
	w.after(busyTick, func() {})
}

// checkResumeAfterOutage is for a run that saves. Until then, Muster may try an older checkpoint and return to the newest.
func (w *world) checkResumeAfterOutage(r *run) {
	if r.attempt.Resume.GetStep() < w.outage.savedStep {
		w.outcome.lostToOutages++
	}
	w.outage.savedStep = 0
}
