package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/internal/ledger"
	"github.com/muster-hpc/muster/fsm/internal/records"
)

// acceptLocalResume returns the local checkpoint that the nodes of a starting attempt offer, unless there is a doubt about it or the
// attempt's checkpoint on shared storage is as new.
func acceptLocalResume(v *View, a *apiv1.Attempt, offered *apiv1.ResumePoint) *apiv1.ResumePoint {
	last := lastStartedBefore(v, a)
	if offered == nil || last == nil || offered.SaveTime.CheckValid() != nil {
		return nil
	}
	if last.Diagnosis.GetRemedy() == apiv1.Diagnosis_REMEDY_SKIP_CHECKPOINT || ledger.MayBeSpoiled(last, offered) {
		return nil
	}
	// Any other set is from a branch of the training that the last attempt has abandoned.
	wasResumedFrom := last.LocalResume != nil && offered.Attempt == last.LocalResume.Attempt && offered.Step == last.LocalResume.Step
	isInLineage := offered.Attempt == last.Number || wasResumedFrom
	hasSameSize := len(last.Placement.Epochs) == len(a.Placement.Epochs) && last.Membership.GetGeneration() == 0
	if !isInLineage || !hasSameSize || !isNewerThanShared(offered, a.Resume) {
		return nil
	}
	return &apiv1.ResumePoint{Attempt: offered.Attempt, Step: offered.Step, SaveTime: offered.SaveTime}
}

// lastStartedBefore returns nil if no earlier attempt has run.
func lastStartedBefore(v *View, a *apiv1.Attempt) *apiv1.Attempt {
	for a = v.Attempt(a.JobId, a.Number-1); a != nil && a.StartTime == nil; {
		a = v.Attempt(a.JobId, a.Number-1)
	}
	return a
}

// isNewerThanShared compares times only with a checkpoint whose name has no step. A save to shared storage may end after later local ones.
func isNewerThanShared(local, shared *apiv1.ResumePoint) bool {
	switch {
	case shared == nil:
		return true
	case shared.Step > 0:
		return local.Step > shared.Step
	}
	return shared.SaveTime != nil && records.Later(local.SaveTime, shared.SaveTime)
}

// showsProgress reports whether a starting attempt resumes from a local checkpoint that the last one has saved, further in training
// than where that one began.
func showsProgress(v *View, a *apiv1.Attempt) bool {
	if a.LocalResume == nil {
		return false
	}
	last := lastStartedBefore(v, a)
	return a.LocalResume.Attempt == last.Number && a.LocalResume.Step > max(last.Resume.GetStep(), last.LocalResume.GetStep())
}
