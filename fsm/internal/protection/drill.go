package protection

import (
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// JudgeResume says whether one attempt has gone on from its checkpoint; the answer is nil while that is not known.
// hasGoneBack is set if the program may overwrite later saves.
func JudgeResume(v *state.View, a *apiv1.Attempt) (answer *apiv1.ProtectionCheck, hasGoneBack bool) {
	e := gatherEvidence(v, v.Job(a.JobId))
	if answer = e.judgeResume(a); answer == nil {
		return nil, false
	}
	answer.Question = resume
	isNo := answer.Answer == apiv1.ProtectionCheck_ANSWER_NO
	if isNo && answer.Remedy == "" {
		answer.Remedy = findRemedy(e.findFramework(), resume)
	}
	return answer, isNo && !hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_LATER)
}
