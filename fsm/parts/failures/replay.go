package failures

import (
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has decisions that only the replay of an old log meets. It is frozen.

// recordedAtLevel10 returns the action that level 10 stores with an attempt. After an operator's suspension it differs
// from the one in the diagnosis.
func recordedAtLevel10(a *apiv1.Attempt, diagnosed apiv1.RecoveryAction) apiv1.RecoveryAction {
	if diagnosed == records.ActionInPlace && a.Suspension.GetByOperator() {
		return records.ActionFront
	}
	return diagnosed
}
