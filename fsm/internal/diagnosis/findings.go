package diagnosis

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file puts the rows that rest on a guess before the job's policy.

// permitted makes a row match only if the policy acts on its finding.
func permitted(kind apiv1.FindingKind, matches func(*inquiry) bool) func(*inquiry) bool {
	return func(q *inquiry) bool { return policy.Watches(q.Spec, kind) && matches(q) && q.permits(kind) }
}

func (q *inquiry) permits(kind apiv1.FindingKind) bool {
	if q.Permit == nil {
		return policy.Acts(q.Spec, kind)
	}
	return q.Permit(kind, q.describeFinding(kind))
}

func (q *inquiry) describeFinding(kind apiv1.FindingKind) string {
	switch {
	case kind == policy.SuspectNode && q.CauseMessage == "": // The table of causes is still being read.
		return firsterrors.Describe(q.Error, foldNames(q.nodesNamedByError()))
	case kind == policy.SuspectNode:
		return fmt.Sprintf("node %s has failed or stalled first", foldNames(q.suspects()))
	case kind == policy.Crash && q.Message == "" && q.JobExitCode != 0 && len(q.Case.Evidence) == 0:
		return fmt.Sprintf("the script exited with %d", q.JobExitCode)
	case kind == policy.UnloadableSave:
		return fmt.Sprintf("it keeps failing without getting beyond the checkpoint of step %d", q.SavedStep)
	}
	return q.CauseMessage
}

// followPolicy is for a failure of the program for which the job has no rule of its own.
func (q *inquiry) followPolicy() {
	hasOwnRule := q.ExitCode != 0 || findRule(q.Spec.GetRecovery().GetRules(), q.Failure).GetAction() != noAction
	isOfProgram := q.Failure == userCode || q.Failure == outOfMemory
	switch {
	case hasOwnRule || !isOfProgram || q.Successor != 0 || !q.Spec.GetRequeue() || !policy.Applies(q.Spec):
	case len(q.evidenceOf(apiv1.Evidence_KIND_BAD_OUTPUT)) == 0:
		q.permits(policy.Crash) // RuleFor has followed the answer.
	case !policy.Observes(q.Spec): // Muster has ended the attempt in order to restart it, whatever follows a crash.
		q.rule.Action = inPlace
	}
}
