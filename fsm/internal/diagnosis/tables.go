package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// These bound the restarts without progress that stalled_tries does not.
const (
	// maxExcused holds a job that brings its nodes down. A sound job that saves twice between failures, on average, gets that far once
	// in 100 million failures.
	maxExcused = 20
	// maxReplacedSuspects allows for a replacement that is bad too. A bug in one rank would otherwise walk through the cluster.
	// A node that stalls is replaced without a second try, so more of them are in as many restarts.
	maxReplacedSuspects, maxReplacedStallers = 2, 4
	// resumesBeforeSkip leaves time for a retry and for one replacement.
	resumesBeforeSkip = 3
	// maxUnsavedRuns holds a job that starts from nothing and meets the same bug every time, however late.
	maxUnsavedRuns = 10
)

// Progress says what shows that a run got further than those before it.
type Progress uint8

const (
	// NoProgress: nothing does.
	NoProgress Progress = iota
	// RanLong: it ran for progress_after_s, and may have saved where Muster cannot see it.
	RanLong
	// Saved: it saved a checkpoint that is further in training.
	Saved
)

// Case is everything that a diagnosis depends on.
type Case struct {
	Spec     *apiv1.JobSpec
	Settings *apiv1.Settings
	// Level is the cluster's feature level, and Now its time.
	Level uint32
	Now   *timestamppb.Timestamp
	// Symptom is how the failure showed, and Message says that in words, or is empty.
	Symptom  apiv1.FailureClass
	Message  string
	Evidence []*apiv1.Evidence
	// Nodes is the number of nodes of the attempt or group.
	Nodes      int
	HasStarted bool
	// RanS is for how many seconds it ran, and PriorRanS for how many the attempt before it did.
	RanS, PriorRanS int64
	Progress        Progress
	// SavedStep is the step of the checkpoint that a restart would load; 0 if it has none.
	SavedStep uint64
	// FailedToResume is set if the run began from that checkpoint and reported no later step.
	FailedToResume bool
	// ResumedLocally is set if it began from a local checkpoint.
	ResumedLocally bool
	// FailedAtStart is set if it failed before it trained, and HasTrained if an earlier attempt with the same code has trained.
	FailedAtStart, HasTrained bool
	// HasDiverged is set if its output or its weights have shown a failure of the training.
	HasDiverged bool
	// IsThorough is set if the nodes have run their thorough checks.
	IsThorough bool
	// Trial may be nil.
	Trial *apiv1.CheckpointTrial
	// Older is the checkpoint before that one; nil if there is none.
	Older *apiv1.Checkpoint
	// IsGroup is set for a replica group, and OthersRun if another group runs or has completed.
	IsGroup, OthersRun bool
	// WasSuspect has the nodes of the evidence that were repaired on a suspicion lately. It is only looked up.
	WasSuspect map[string]bool
	History
}

// History is what earlier diagnoses of the same job have found.
type History struct {
	// Streak may be nil.
	Streak *apiv1.FailureStreak
	// UsedTries counts the restarts under the rule of a class.
	UsedTries func(apiv1.FailureClass) uint32
	// Blamed has the nodes that were blamed since the last progress: over weeks, any node may fail again after its repair. FailedFirst
	// has those that failed first in recent unexplained failures. Both are only looked up.
	Blamed, FailedFirst map[string]bool
	// Suspects are the nodes that were replaced without proof since the last progress.
	Suspects []string
}

// inquiry is a diagnosis in progress.
type inquiry struct {
	Case
	*apiv1.Diagnosis
	rule *apiv1.RecoveryRule
	// isInferred is set if the cluster is at fault but no node is, so the program may have failed by itself after all.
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
	{found(apiv1.Evidence_KIND_CHECK_FAILED), inferFrom(apiv1.Evidence_KIND_CHECK_FAILED, hardware)},
	{found(apiv1.Evidence_KIND_CLUSTER_FAULT), inferFrom(apiv1.Evidence_KIND_CLUSTER_FAULT, hardware)},
	{found(apiv1.Evidence_KIND_NO_ANSWER), inferFrom(apiv1.Evidence_KIND_NO_ANSWER, hardware)},
	{always, (*inquiry).acceptSymptom},
}

// actions choose what follows.
var actions = []row{
	{(*inquiry).hasRuleToStop, (*inquiry).stopByRule},
	{(*inquiry).isNotTheJobsFailure, (*inquiry).restartUncounted},
	{(*inquiry).hasUsedAllTries, (*inquiry).stopAfterTries},
	{(*inquiry).blamesNewNode, (*inquiry).restartExcused},
	{(*inquiry).isLastGroupToFail, (*inquiry).endAllGroups},
	{(*inquiry).keepsStartingOver, (*inquiry).stopUnsaved},
	{(*inquiry).failsFromNewestAgain, (*inquiry).skipCheckpointForGood},
	{(*inquiry).hasSuspect, (*inquiry).replaceSuspect},
	{(*inquiry).cannotResume, (*inquiry).skipCheckpoint},
	{(*inquiry).hasStalledTriesLeft, (*inquiry).retry},
	{(*inquiry).mayBeOutage, (*inquiry).pauseForOutage},
	{always, (*inquiry).stopStalled},
}

// Diagnose turns evidence and history into class, blamed nodes and action.
func Diagnose(c Case) *apiv1.Diagnosis {
	q := &inquiry{Case: c, Diagnosis: &apiv1.Diagnosis{Symptom: c.Symptom, Evidence: c.Evidence}}
	q.applyFirstMatch(causes)
	q.rule = RuleFor(c.Spec, c.Settings, q.Failure)
	q.Action = q.rule.Action
	q.countFailure()
	q.applyFirstMatch(actions)
	q.delayRepeatedRestart()
	q.streak().Stalled = min(q.streak().Stalled, q.stalledTries())
	return q.Diagnosis
}

func (q *inquiry) applyFirstMatch(table []row) {
	table[slices.IndexFunc(table, func(r row) bool { return r.matches(q) })].decide(q)
}

// The rows of causes.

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

// The streak.

func (q *inquiry) streak() *apiv1.FailureStreak { return q.Diagnosis.Streak }

func (q *inquiry) isUnexplained() bool { return isProgramFailure(q.Failure) }

func (q *inquiry) hasProgressed() bool {
	isBehindSkipped := q.SavedStep <= q.History.Streak.GetSkippedStep() && q.History.Streak.GetSkippedStep() > 0
	return !isBehindSkipped && (q.Progress == Saved || q.Progress == RanLong && !q.isInferred)
}

// countFailure adds this failure to the streak, or ends the streak.
func (q *inquiry) countFailure() {
	before := cmp.Or(q.History.Streak, &apiv1.FailureStreak{})
	s := proto.CloneOf(before)
	q.noteStart(s)
	switch {
	case q.isNotTheJobsFailure():
	case q.hasProgressed() && q.Progress == RanLong && q.isUnexplained():
		s = &apiv1.FailureStreak{UnsavedRuns: before.UnsavedRuns + 1}
	case q.hasProgressed():
		s = &apiv1.FailureStreak{}
	case q.namesNewNode() && s.Excused < maxExcused, q.hasRelapse():
		s.Excused++
	default:
		s.Stalled++
		if q.isUnexplained() && q.FailedToResume && q.Trial == nil {
			s.FailedResumes++
		}
	}
	q.Diagnosis.Streak = s
}

func (q *inquiry) namesNewNode() bool {
	return slices.ContainsFunc(q.BlamedNodes, func(name string) bool { return !q.Blamed[name] })
}

// The rows of actions.

func (q *inquiry) hasRuleToStop() bool { return q.Action == fail || q.Action == hold }

func (q *inquiry) stopByRule() {
	q.ActionMessage = fmt.Sprintf("its recovery policy does not restart it after %s", ClassNames[q.Failure])
	if q.Action == hold {
		q.ActionMessage = fmt.Sprintf("held after %s, as its recovery policy says", ClassNames[q.Failure])
	}
}

func (q *inquiry) isNotTheJobsFailure() bool {
	return !q.HasStarted || q.Failure == preemption || q.Failure == controlPlane
}

func (q *inquiry) restartUncounted() { q.restart("this restart counts towards no limit") }

func (q *inquiry) hasUsedAllTries() bool {
	return q.rule.Tries > 0 && q.UsedTries(q.Failure) >= q.rule.Tries
}

func (q *inquiry) stopAfterTries() {
	q.Action = hold
	q.ActionMessage = fmt.Sprintf("held: it restarted %d times because of %s, the limit of its recovery policy", q.rule.Tries, ClassNames[q.Failure])
	if q.IsGroup && !q.isAutoResumed() {
		q.Action = fail
	}
}

func (q *inquiry) blamesNewNode() bool {
	return q.namesNewNode() && (q.hasProgressed() || q.History.Streak.GetExcused() < maxExcused)
}

func (q *inquiry) restartExcused() {
	q.restart("this does not count towards --stalled-tries, because the job has not blamed the node before")
}

func (q *inquiry) isAutoResumed() bool { return q.Spec.GetRecovery().GetAutoResume() }

func (q *inquiry) isLastGroupToFail() bool {
	return q.IsGroup && q.isAutoResumed() && q.isUnexplained() && !q.OthersRun
}

func (q *inquiry) endAllGroups() {
	q.Action, q.Remedy = fail, apiv1.Diagnosis_REMEDY_END_ALL_GROUPS
	q.ActionMessage = "no other group runs"
}

func (q *inquiry) keepsStartingOver() bool {
	return q.isAutoResumed() && q.streak().UnsavedRuns > maxUnsavedRuns
}

func (q *inquiry) stopUnsaved() {
	q.giveUp(fmt.Sprintf("%d restarts in a row that saved no known checkpoint (see --checkpoint-dir)", maxUnsavedRuns))
}

// suspects returns the nodes that have stalled first, or failed first now and before, if the job can do without them. A hang takes too
// long to be met twice.
func (q *inquiry) suspects() (names []string) {
	for _, e := range q.Case.Evidence {
		isSuspect := e.Kind == apiv1.Evidence_KIND_STALLED_FIRST || e.Kind == apiv1.Evidence_KIND_FAILED_FIRST && (q.FailedFirst[e.Node] || q.WasSuspect[e.Node])
		if isSuspect && !slices.Contains(q.Spec.GetResources().GetNodeList(), e.Node) {
			names = append(names, e.Node)
		}
	}
	return names
}

// hasRelapse reports whether a suspect was one before. A test passes a node that fails only under load, so such nodes return, and a job
// may be given many at once. They count like failed nodes.
func (q *inquiry) hasRelapse() bool {
	wasSuspect := func(name string) bool { return q.WasSuspect[name] }
	return q.isUnexplained() && q.History.Streak.GetExcused() < maxExcused && slices.ContainsFunc(q.suspects(), wasSuspect)
}

func (q *inquiry) hasSuspect() bool {
	if q.streak().Pauses > 0 { // The job has failed everywhere.
		return false
	}
	limit := maxReplacedSuspects + q.streak().ReplacedStallers
	if q.Failure == hang {
		limit = maxReplacedStallers
	}
	return q.hasRelapse() || q.isUnexplained() && len(q.suspects()) > 0 && q.streak().ReplacedSuspects < limit
}

func (q *inquiry) replaceSuspect() {
	q.BlamedNodes, q.Remedy = q.suspects(), apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT
	how := "has failed first twice"
	if q.Failure == hang {
		how = "has stalled first"
	}
	switch count := uint32(len(q.BlamedNodes)); {
	case q.hasRelapse():
		how = "is a suspect again after its repair"
	case q.Failure == hang:
		q.streak().ReplacedStallers += count
		fallthrough
	default:
		q.streak().ReplacedSuspects += count
		q.excuseReplacement()
	}
	q.ActionMessage = fmt.Sprintf("node %s %s, so another node takes its place", foldNames(q.BlamedNodes), how)
}

// excuseReplacement gives a wide job that trains between its failures a try back. A bad node's crash often shows first
// on a neighbour, so finding the node takes more tries. The limit on replacements bounds them.
func (q *inquiry) excuseReplacement() {
	stillTrains := q.HasTrained && !q.FailedAtStart // Never below feature level 11.
	hasOwnLimit := q.Spec.GetRecovery().GetStalledTries() > 0
	if s := q.streak(); stillTrains && !hasOwnLimit && q.Nodes >= wideJobNodes && s.Stalled > 0 {
		s.Stalled--
		s.Excused++
	}
}

func (q *inquiry) cannotResume() bool {
	keepsFailing := q.streak().FailedResumes >= min(resumesBeforeSkip, q.stalledTries()+1)
	return q.isAutoResumed() && q.isUnexplained() && q.FailedToResume && keepsFailing && q.Older != nil && q.mayTryOlder()
}

func (q *inquiry) skipCheckpoint() {
	q.streak().SkippedStep, q.Remedy = max(q.streak().SkippedStep, q.SavedStep), apiv1.Diagnosis_REMEDY_SKIP_CHECKPOINT
	q.ActionMessage = fmt.Sprintf("it failed %d times without getting beyond the checkpoint of step %d, so it goes back to step %d",
		q.streak().FailedResumes, q.SavedStep, q.Older.Step)
	if q.Level >= level.OutlastedOutages {
		q.streak().FailedResumes = 0 // They count towards the next try.
	}
}

func (q *inquiry) stalledTries() uint32 {
	return cmp.Or(q.Spec.GetRecovery().GetStalledTries(), q.Settings.GetStalledTries())
}

func (q *inquiry) hasStalledTriesLeft() bool { return q.streak().Stalled <= q.stalledTries() }

func (q *inquiry) retry() {
	if q.hasProgressed() {
		q.restart("it has made progress")
		return
	}
	q.restart(fmt.Sprintf("restart %d of %d without progress", q.streak().Stalled, q.stalledTries()))
}

func (q *inquiry) stopStalled() {
	s, tried := q.streak(), ""
	if s.ReplacedSuspects > 0 {
		tried += ", also on other nodes"
	}
	if s.SkippedStep > 0 {
		tried += ", also from an older checkpoint"
	}
	if s.Pauses > 0 {
		tried += ", and retries for " + formatSeconds(q.waitedS())
	}
	q.giveUp(fmt.Sprintf("at least %d restarts in a row without progress%s", q.stalledTries(), tried))
}

// delayRepeatedRestart keeps a program that fails at once from using up its restarts during a short outage of its data or a service. By
// default the second restart comes 15 s after the last start at the earliest, and each further one a minute.
func (q *inquiry) delayRepeatedRestart() {
	if !q.isAutoResumed() || !q.isUnexplained() || q.hasRuleToStop() || q.streak().Stalled < 2 {
		return
	}
	// An outage is waited out later. If it ended during a delay now, the other node or checkpoint would seem to be the cure.
	if q.mayBeOutage() && (q.DelayS > 0 || q.Remedy != apiv1.Diagnosis_REMEDY_UNSPECIFIED) {
		return
	}
	spacingS := int64(q.Settings.GetProgressAfterS()) / 10
	if q.streak().Stalled == 2 {
		spacingS /= 4
	}
	if q.DelayS = uint32(max(0, min(spacingS, int64(q.Settings.GetKeepNodesS())/2)-q.RanS)); q.DelayS > 0 {
		q.ActionMessage += fmt.Sprintf(", after %d s", q.DelayS)
	}
}

func (q *inquiry) restart(reason string) {
	q.ActionMessage = reason
	if len(q.BlamedNodes) > 0 {
		q.Remedy = apiv1.Diagnosis_REMEDY_REPLACE_FAILED
	}
}

// giveUp holds a job. A group stays stopped only under --auto-resume, and only while another group has the training's state.
func (q *inquiry) giveUp(after string) {
	q.Action, q.ActionMessage = hold, "held after "+after
	if q.IsGroup {
		q.ActionMessage = "stopped after " + after
	}
	if q.IsGroup && !(q.isAutoResumed() && q.OthersRun) {
		q.Action, q.Remedy = fail, apiv1.Diagnosis_REMEDY_END_ALL_GROUPS
	}
}

func foldNames(names []string) string {
	sorted := slices.Clone(names)
	notation.Sort(sorted)
	return notation.Fold(sorted)
}
