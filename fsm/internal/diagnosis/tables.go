package diagnosis

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// inquiry is a diagnosis in progress.
type inquiry struct {
	Case
	*apiv1.Diagnosis
	// rule is that of the exit code or the class, and usedTries counts the restarts under it.
	rule      *apiv1.RecoveryRule
	usedTries uint32
	// isInferred is set if the cluster is at fault but no node provably is, so the program may have failed by itself after all.
	isInferred bool
}

// row is a line of a table.
type row struct {
	matches func(*inquiry) bool
	decide  func(*inquiry)
}

func always(*inquiry) bool { return true }

// causes find the class and the failed nodes.
var causes = []row{
	{(*inquiry).wasEndedOnPurpose, (*inquiry).acceptSymptom},
	{(*inquiry).hasFailedNodes, (*inquiry).blameFailedNodes},
	{found(apiv1.Evidence_KIND_OUTAGE), inferFrom(apiv1.Evidence_KIND_OUTAGE, controlPlane)},
	{permitted(policy.SuspectNode, (*inquiry).showsNodeError), (*inquiry).blameByOutput},
	{found(apiv1.Evidence_KIND_CHECK_FAILED), inferFrom(apiv1.Evidence_KIND_CHECK_FAILED, hardware)},
	{found(apiv1.Evidence_KIND_CLUSTER_FAULT), inferFrom(apiv1.Evidence_KIND_CLUSTER_FAULT, hardware)},
	{found(apiv1.Evidence_KIND_NO_ANSWER), inferFrom(apiv1.Evidence_KIND_NO_ANSWER, hardware)},
	{always, (*inquiry).acceptSymptom},
}

// actions choose what follows.
var actions = []row{
	{(*inquiry).isServiceReplica, (*inquiry).restartService},
	{(*inquiry).isTrainingReplica, (*inquiry).restartTrainingAlone},
	{(*inquiry).hasClusterExitRule, (*inquiry).followClusterExitRule},
	{(*inquiry).hasRuleToStop, (*inquiry).stopByRule},
	{(*inquiry).isNotTheJobsFailure, (*inquiry).restartUncounted},
	{(*inquiry).hasSuccessor, (*inquiry).leaveToSuccessor},
	{permitted(policy.LoadedBadSave, (*inquiry).loadsBadSave), (*inquiry).stopAtBadSave},
	{(*inquiry).hasUsedAllTries, (*inquiry).stopAfterTries},
	{(*inquiry).mayLeaveNamedNodes, (*inquiry).leaveNamedNodes},
	{(*inquiry).blamesNewNode, (*inquiry).restartExcused},
	{(*inquiry).isServiceJob, (*inquiry).restartServiceJob},
	{(*inquiry).isLastGroupToFail, (*inquiry).endAllGroups},
	{(*inquiry).mayLoadTornSave, (*inquiry).endGroupsForTornSave},
	{(*inquiry).hasFailedPairs, (*inquiry).replaceFailedPairs},
	{(*inquiry).failsAsGate, (*inquiry).stopAtGate},
	{(*inquiry).keepsStartingOver, (*inquiry).stopUnsaved},
	{(*inquiry).repeatsScriptError, (*inquiry).stopBrokenScript},
	{(*inquiry).failsFromNewestAgain, (*inquiry).skipCheckpointForGood},
	{permitted(policy.SuspectNode, (*inquiry).hasSuspect), (*inquiry).replaceSuspect},
	{permitted(policy.UnloadableSave, (*inquiry).cannotResume), (*inquiry).skipCheckpoint},
	{(*inquiry).hasStalledTriesLeft, (*inquiry).retry},
	{permitted(policy.Outage, (*inquiry).looksLikeOutage), (*inquiry).pauseForOutage},
	{always, (*inquiry).stopStalled},
}

// adjustments fit the action to the circumstances. Every matching row applies, in this order.
var adjustments = []row{
	{(*inquiry).isGroupThatRestarts, changeAction(inPlace)},
	{(*inquiry).restartsGroupUnprepared, (*inquiry).endAllGroups},
	{(*inquiry).wouldDropRequestedRestart, changeAction(inPlace)},
	{(*inquiry).movesOnNotice, changeAction(inPlace)},
	{(*inquiry).mustYieldNodes, changeAction(requeueFront)},
	{(*inquiry).waitsForOperator, changeAction(requeueFront)},
}

// Diagnose turns evidence and history into class, blamed nodes and action.
func Diagnose(c Case) *apiv1.Diagnosis {
	q := &inquiry{Case: c, Diagnosis: &apiv1.Diagnosis{Symptom: c.Symptom, Evidence: c.Evidence}}
	q.applyFirstMatch(causes)
	q.chooseRule()
	q.followPolicy()
	q.Action = q.rule.Action
	q.excuseRequestedExit()
	q.countFailure()
	q.countSearch()
	q.applyFirstMatch(actions)
	q.delayRepeatedRestart()
	q.streak().Stalled = min(q.streak().Stalled, q.stalledTries())
	q.applyEveryMatch(adjustments)
	return q.Diagnosis
}

// Abandon returns what takes the place of a diagnosis when a command does not wait for the evidence. class is how the
// attempt has ended. The failure counts towards no limit.
func Abandon(c Case, class apiv1.FailureClass, message string) *apiv1.Diagnosis {
	q := &inquiry{Case: c, Diagnosis: &apiv1.Diagnosis{
		Symptom: c.Symptom, Evidence: c.Evidence, Failure: class, CauseMessage: c.Message,
		Action: inPlace, ActionMessage: message, Abandoned: true, Streak: c.Streak,
	}}
	q.applyEveryMatch(adjustments)
	return q.Diagnosis
}

func (q *inquiry) applyFirstMatch(table []row) {
	table[slices.IndexFunc(table, func(r row) bool { return r.matches(q) })].decide(q)
}

func (q *inquiry) applyEveryMatch(table []row) {
	for _, r := range table {
		if r.matches(q) {
			r.decide(q)
		}
	}
}
