package jobreport

import (
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxEvidenceShown keeps the loss of a rack to a screen.
const maxEvidenceShown = 10

// Evidence returns what was found about a failure. d may be nil.
func Evidence(d *apiv1.Diagnosis) (lines []string) {
	for i, e := range d.GetEvidence() {
		if i == maxEvidenceShown {
			return append(lines, fmt.Sprintf("and %d more findings", len(d.Evidence)-i))
		}
		lines = append(lines, e.Message)
	}
	return lines
}

// OtherFailedNodes returns the evidence about further nodes of an attempt that has no diagnosis; nil if there is none.
func OtherFailedNodes(attempt *apiv1.Attempt) []string {
	if len(attempt.OtherFailedNodes) == 0 {
		return nil
	}
	names := slices.Clone(attempt.OtherFailedNodes)
	notation.Sort(names)
	return []string{notation.Fold(names) + " stopped responding too"}
}

// Decision says what followed on an attempt, and why; empty if nothing did.
func Decision(attempt *apiv1.Attempt) string {
	d := attempt.Diagnosis
	switch {
	case isRestartedOnRequest(attempt) && attempt.Action == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE:
		return "restarted in place"
	case attempt.LackedCheckpoint:
		return "requeued and held"
	case d == nil:
		return ActionTaken(attempt.Action)
	case attempt.PairSearch.GetRound() > 0:
		return fmt.Sprintf("not decided yet: the nodes are being tested in pairs (round %d)", attempt.PairSearch.Round)
	case d.Deadline != nil:
		return "not decided yet: the nodes are running their failure checks"
	case d.Abandoned:
		return d.ActionMessage
	case attempt.FinalState == apiv1.JobState_JOB_STATE_PENDING && len(attempt.Unaccounted) > 0:
		return "to be " + describeAction(attempt) + " (its cleanup is not confirmed yet)"
	}
	return describeAction(attempt)
}

func describeAction(attempt *apiv1.Attempt) string {
	d := attempt.Diagnosis
	switch {
	case d.Action == apiv1.RecoveryAction_RECOVERY_ACTION_HOLD:
		return "requeued and " + d.ActionMessage
	case d.Action == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE && d.Remedy != apiv1.Diagnosis_REMEDY_REPLACE_FAILED && attempt.FaultNode == "":
		return "restarted in place: " + d.ActionMessage
	}
	return ActionTaken(attempt.Action) + ": " + d.ActionMessage
}

// GroupFailure says why the step of a replica or replica group failed, and what followed; empty if it has no diagnosis.
func GroupFailure(spec *apiv1.JobSpec, step *apiv1.Step) string {
	d := step.Diagnosis
	if d.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_UNSPECIFIED || d.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION {
		return ""
	}
	outcome := "it does not restart"
	if d.Action == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE {
		outcome = "it restarts"
	}
	return fmt.Sprintf("%s, %s: %s; %s: %s", StepOwner(spec, step), className(d.Failure), d.CauseMessage, outcome, d.ActionMessage)
}
