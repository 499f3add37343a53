package failures

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ResumesFromProgress reports whether a starting attempt shows progress of the one before, which that one's diagnosis may not have known:
// local checkpoints, or the last saves of a first node that died.
func ResumesFromProgress(v *state.View, a *apiv1.Attempt) bool {
	if v.Level() < level.Diagnoses {
		return showsProgress(v, a)
	}
	last, resume := records.LastStartedBefore(v, a), cmp.Or(a.LocalResume, a.Resume)
	if skipped := v.Job(a.JobId).Status.Streak.GetSkippedStep(); last == nil || resume == nil || skipped > 0 && resume.Step <= skipped {
		return false
	}
	if v.Level() >= level.VerifiedResumes && a.LocalResume == nil && resumes.RepeatsStep(v, last, resume) {
		return false
	}
	return showsProgress(v, a) || resume.Attempt == last.Number && resume.Step > cmp.Or(last.LocalResume, last.Resume).GetStep()
}

// showsProgress reports whether a starting attempt resumes from a local checkpoint that the last one has saved, further in training
// than where that one began.
func showsProgress(v *state.View, a *apiv1.Attempt) bool {
	if a.LocalResume == nil {
		return false
	}
	last := records.LastStartedBefore(v, a)
	return a.LocalResume.Attempt == last.Number && a.LocalResume.Step > max(last.Resume.GetStep(), last.LocalResume.GetStep())
}
