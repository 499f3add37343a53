package protection

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// JudgeResume says whether one attempt has gone on from its checkpoint; the answer is nil while that is not known.
// hasGoneBack is set if the program may overwrite later saves.
func JudgeResume(v *state.View, a *apiv1.Attempt) (answer *apiv1.ProtectionCheck, hasGoneBack bool) {
	e := gatherEvidence(v, v.Job(a.JobId))
	if answer = cmp.Or(e.judgeResume(a), e.judgeUnverifiedSave(a)); answer == nil {
		return nil, false
	}
	answer.Question = resume
	isNo := answer.Answer == apiv1.ProtectionCheck_ANSWER_NO
	if isNo && answer.Remedy == "" {
		answer.Remedy = findRemedy(e.findFramework(), resume)
	}
	return answer, isNo && !hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_LATER)
}

// judgeUnverifiedSave finds a program that writes over an early checkpoint. Until that save is verified, it could
// overwrite several more. A checkpoint that is being deleted has no new files.
func (e *evidence) judgeUnverifiedSave(a *apiv1.Attempt) *check {
	for _, c := range e.ledger {
		isWritten := c.Bytes > 0 && !c.Pruned && !c.Excluded && records.Later(c.ModifyTime, a.StartTime)
		isOwn := c.Fence.GetAttempt() == a.Number
		if isWritten && isOwn && resumes.CompareSaved(e.view, a, c) != nil && !e.runsOtherTraining(a) {
			return no("attempt %d got step %d, but began to save step %d", a.Number, a.Resume.Step, c.Step)
		}
	}
	return nil
}
