package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file decides when the nodes of a hung job are tested in pairs, and what follows from the result. Package
// pairsearch runs the rounds.

// maxSuccessfulSearches allows for replacements that are bad too. A job that still hangs has another problem.
const maxSuccessfulSearches = 3

// PairCheck returns the cluster's check of two nodes, or nil, and its time limit in seconds.
func PairCheck(settings *apiv1.Settings) (check *apiv1.HealthCheck, timeoutS int64) {
	for _, c := range settings.GetHealthChecks() {
		if slices.Contains(c.Times, apiv1.CheckTime_CHECK_TIME_IN_PAIRS) {
			check = c
		}
	}
	return check, int64(cmp.Or(check.GetTimeoutS(), defaultCheckTimeoutS))
}

// CallsForPairSearch reports whether the nodes of an attempt that has just ended are to be tested in pairs. They are
// when a hang without a culprit first returns, and once more before the job is held for it.
func CallsForPairSearch(v *state.View, a *apiv1.Attempt, c Case) bool {
	isAwaited := c.HasRequestedRestart || c.OwesNodes // A person or another job would have to wait for the search.
	if !c.mayBeSearched() || isAwaited {
		return false
	}
	withoutSearch := Diagnose(c)
	hasReturned := c.Progress == NoProgress && isHang(v.Attempt(a.JobId, a.Number-1).GetFailure(), c.PriorError)
	isDue := withoutSearch.Action == hold || hasReturned && c.Streak.FruitlessSearches == 0
	if !isDue || len(withoutSearch.BlamedNodes) > 0 {
		return false
	}
	// The job's own policy may stop it whatever is found.
	c.Evidence = append(slices.Clone(c.Evidence), &apiv1.Evidence{Kind: apiv1.Evidence_KIND_FAILED_PAIRS})
	return Diagnose(c).Remedy == apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT
}

// isHang includes a hang that the program's own watchdog has ended. first may be nil.
func isHang(class apiv1.FailureClass, first *apiv1.ProgramError) bool {
	return class == hang || class == userCode && first.GetKind() == apiv1.ErrorKind_ERROR_KIND_TIMEOUT
}

// mayBeSearched is false for a replica group, whose nodes are not cleaned up when it fails.
func (c *Case) mayBeSearched() bool {
	return c.Level >= level.PairSearches && isHang(c.Symptom, c.Error) && c.Nodes > 1 && !c.IsGroup
}

// failedInPairs returns the culprits of the search that the job can do without.
func (q *inquiry) failedInPairs() (names []string) {
	for _, e := range q.evidenceOf(apiv1.Evidence_KIND_FAILED_PAIRS) {
		if !slices.Contains(q.Spec.GetResources().GetNodeList(), e.Node) {
			names = append(names, e.Node)
		}
	}
	return names
}

func (q *inquiry) hasFailedPairs() bool {
	return q.isUnexplained() && len(q.failedInPairs()) > 0 && q.streak().SuccessfulSearches < maxSuccessfulSearches
}

// replaceFailedPairs treats the culprits as suspects: they leave service only when the job gets further without them.
func (q *inquiry) replaceFailedPairs() {
	q.BlamedNodes, q.Remedy = q.failedInPairs(), apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT
	q.streak().SuccessfulSearches++
	q.ActionMessage = fmt.Sprintf("node %s has failed the pair check with two partners, so another node takes its place",
		foldNames(q.BlamedNodes))
}

// countSearch keeps a program's own deadlock from being searched for at every restart.
func (q *inquiry) countSearch() {
	wasSearched := len(q.evidenceOf(apiv1.Evidence_KIND_PAIR_SEARCH)) > 0
	if wasSearched && q.isUnexplained() && !q.hasFailedPairs() {
		q.streak().FruitlessSearches++
	}
}

// describeSearch returns what the message of a hold adds about the search; empty if none was called for.
func (q *inquiry) describeSearch() string {
	if summary := q.evidenceOf(apiv1.Evidence_KIND_PAIR_SEARCH); len(summary) > 0 {
		return "; " + summary[0].Message
	}
	if check, _ := PairCheck(q.Settings); check == nil && q.mayBeSearched() && q.isUnexplained() {
		return "; its nodes were not tested in pairs, because the cluster has no health check with the time in_pairs"
	}
	return ""
}
