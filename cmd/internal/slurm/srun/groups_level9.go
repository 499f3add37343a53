package srun

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// level9Rules decide about a failed replica group in a cluster whose controllers make no diagnosis.
type level9Rules struct {
	// onError is the job's rule for user-code, if that restarts; else nil. errorRestarts counts its uses by all groups.
	onError       *apiv1.RecoveryRule
	errorRestarts atomic.Uint32
	// A group gives up after stalledTries restarts in a row of which none ran for progressAfter.
	stalledTries  uint32
	progressAfter time.Duration
}

func newLevel9Rules(policy *apiv1.RecoveryPolicy, settings *apiv1.Settings) *level9Rules {
	r := &level9Rules{
		stalledTries:  cmp.Or(policy.GetStalledTries(), settings.GetStalledTries()),
		progressAfter: time.Duration(settings.GetProgressAfterS()) * time.Second,
	}
	for _, rule := range policy.GetRules() {
		if rule.Failure == apiv1.FailureClass_FAILURE_CLASS_USER_CODE && rule.Action >= apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE {
			r.onError = rule
		}
	}
	return r
}

// decide takes a step that has failed or lost a node, and the group's restarts in a row without progress, which it returns updated.
func (r *level9Rules) decide(step *apiv1.Step, code int, stalled uint32) (*apiv1.Diagnosis, uint32) {
	if stalled++; time.Duration(step.ElapsedMs)*time.Millisecond >= r.progressAfter {
		stalled = 0
	}
	verdict := &apiv1.Diagnosis{
		Action:       apiv1.RecoveryAction_RECOVERY_ACTION_FAIL,
		CauseMessage: cmp.Or(step.EndSentence, fmt.Sprintf("its tasks have failed with exit code %d", code)),
	}
	isLost := step.State == apiv1.StepState_STEP_STATE_NODE_FAIL
	switch {
	case !isLost && r.onError == nil:
	case stalled > r.stalledTries:
		verdict.Remedy = apiv1.Diagnosis_REMEDY_END_ALL_GROUPS
		verdict.ActionMessage = fmt.Sprintf("it has restarted %d times in a row without running for %v", r.stalledTries, r.progressAfter)
	case isLost || r.onError.Tries == 0 || r.errorRestarts.Add(1) <= r.onError.Tries:
		verdict.Action = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
	}
	return verdict, stalled
}
