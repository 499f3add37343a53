package privacy

import (
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Viewer is one caller looking at one view. A nil Viewer sees everything, at no cost. It belongs to one goroutine.
type Viewer struct {
	view   *fsm.View
	caller *apiv1.Principal
	// verdicts spares a long listing a walk through the account tree for each job.
	verdicts map[jobClass]bool
}

// jobClass is all that decides whether a job is visible.
type jobClass struct {
	isOwn   bool
	account string
}

// For returns the viewer for a caller; nil if no job is hidden from the caller.
func For(view *fsm.View, caller *apiv1.Principal) *Viewer {
	if access.SeesAllJobs(view, caller) {
		return nil
	}
	return &Viewer{view: view, caller: caller, verdicts: map[jobClass]bool{}}
}

// Sees is access.MaySeeJob.
func (v *Viewer) Sees(job *apiv1.Job) bool {
	if v == nil {
		return true
	}
	class := jobClass{isOwn: job.Owner.GetUid() == v.caller.GetUid(), account: job.Spec.GetAccount()}
	verdict, isKnown := v.verdicts[class]
	if !isKnown {
		verdict = access.MaySeeJob(v.view, v.caller, job)
		v.verdicts[class] = verdict
	}
	return verdict
}

// hidesID also hides a job that has left the state, because its owner is not known any more.
func (v *Viewer) hidesID(id uint32) bool {
	job := v.view.Job(id)
	return job == nil || !v.Sees(job)
}
