package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// This file has the rows of the table of causes.

func (q *inquiry) wasEndedOnPurpose() bool {
	return q.Case.Symptom == preemption || q.Case.Symptom == timeLimit
}

func (q *inquiry) acceptSymptom() {
	q.Failure = q.Case.Symptom
	q.CauseMessage = cmp.Or(q.Message, "it ended because of "+ClassNames[q.Failure])
	first := append(q.evidenceOf(apiv1.Evidence_KIND_BAD_OUTPUT), q.evidenceOf(apiv1.Evidence_KIND_FAILED_FIRST)...)
	if len(first) > 0 && q.Failure == userCode {
		q.CauseMessage = first[0].Message
	}
	if len(first) == 0 && q.Failure == userCode && q.Error.GetKind() == apiv1.ErrorKind_ERROR_KIND_TIMEOUT {
		q.CauseMessage = "a collective timed out, which does not show the rank that was missing"
	}
}

func (q *inquiry) evidenceOf(kind apiv1.Evidence_Kind) []*apiv1.Evidence {
	return slices.DeleteFunc(slices.Clone(q.Case.Evidence), func(e *apiv1.Evidence) bool { return e.Kind != kind })
}

// failedNodes leaves out checks that fail on most nodes. They show a broken check, or a fault of something that the nodes share.
func (q *inquiry) failedNodes() []*apiv1.Evidence {
	checks := q.evidenceOf(apiv1.Evidence_KIND_CHECK_FAILED)
	if isWidespread := len(checks) > max(1, min(q.Nodes, maxEvidence)/2); isWidespread {
		checks = nil
	}
	return append(q.evidenceOf(apiv1.Evidence_KIND_NODE_FAILED), checks...)
}

func (q *inquiry) hasFailedNodes() bool {
	return q.Case.Symptom != controlPlane && len(q.failedNodes()) > 0
}

func (q *inquiry) blameFailedNodes() {
	failed := q.failedNodes()
	for _, e := range failed {
		if !slices.Contains(q.BlamedNodes, e.Node) {
			q.BlamedNodes = append(q.BlamedNodes, e.Node)
		}
	}
	q.Failure, q.CauseMessage = hardware, failed[0].Message
	if len(q.BlamedNodes) > 1 {
		q.CauseMessage += "; " + foldNames(q.BlamedNodes[1:]) + " failed too"
	}
}

func found(kind apiv1.Evidence_Kind) func(*inquiry) bool {
	return func(q *inquiry) bool { return q.Case.Symptom != controlPlane && len(q.evidenceOf(kind)) > 0 }
}

func inferFrom(kind apiv1.Evidence_Kind, class apiv1.FailureClass) func(*inquiry) {
	return func(q *inquiry) {
		evidence := q.evidenceOf(kind)
		q.Failure, q.CauseMessage, q.isInferred = class, evidence[0].Message, true
		if len(evidence) > 1 {
			q.CauseMessage += fmt.Sprintf("; likewise on %d more nodes", len(evidence)-1)
		}
	}
}

func foldNames(names []string) string {
	sorted := slices.Clone(names)
	notation.Sort(sorted)
	return notation.Fold(sorted)
}
