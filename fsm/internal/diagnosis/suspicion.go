package diagnosis

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file decides whether the replacement of a node has shown that the node was at fault. It has if the job, with
// nothing else changed, gets further without the node than it did with it.

const (
	// maxRestartWaitS bounds the wait for the run without the node. During a longer one, any other cause may have passed.
	maxRestartWaitS = 600
	// hungGroupRunS is twice the time in which a replica group that hangs again at its start is found.
	hungGroupRunS = 3600
	// wideJobNodes is the size from which a node seldom fails first twice by chance. Such a job also has unrelated
	// failures too often for a long run without any.
	wideJobNodes = 16
)

// Verdict is what a job's run says about a suspicion.
type Verdict uint8

const (
	// Undecided: the job must run on.
	Undecided Verdict = iota
	// Confirmed: the job has got further without the node.
	Confirmed
	// Dropped: no later progress would show that the node was at fault.
	Dropped
)

// MayBeConfirmed reports whether progress without a node that a diagnosis replaces would speak against that node.
// earlier are the nodes that the job avoids already, oldest first.
func MayBeConfirmed(c Case, d *apiv1.Diagnosis, suspect *apiv1.AvoidedNode, earlier []*apiv1.AvoidedNode) bool {
	hasTriedOtherRemedies := d.Streak.FirstPauseTime != nil || d.Streak.SkippedStep > 0
	failsToStartElsewhere := c.FailedAtStart && len(c.Suspects) > 0 && !(c.Symptom == hang && c.WasSuspect[suspect.Node])
	// A job's only node always fails first, which says nothing while the job trains there.
	trainsOnOnlyNode := c.Nodes == 1 && !c.IsGroup && c.Progress != NoProgress
	// Thorough checks have just passed, and took long enough for an outage to end.
	hasPassedChecks := c.IsThorough && c.FailedAtStart
	if hasTriedOtherRemedies || failsToStartElsewhere || trainsOnOnlyNode || hasPassedChecks {
		return false
	}
	followsRank := slices.ContainsFunc(earlier[max(0, len(earlier)-len(d.BlamedNodes)):], func(last *apiv1.AvoidedNode) bool {
		return last.Position == suspect.Position && last.Node != suspect.Node
	})
	return !followsRank || c.WasSuspect[suspect.Node]
}

// LeastRunS returns how long a job must run without its suspect, so that a bug of its own would have shown again.
func LeastRunS(c Case, suspect *apiv1.AvoidedNode) uint32 {
	// The first rank has work of its own, and so bugs of its own.
	standsOut := c.Nodes >= wideJobNodes && suspect.Position > 1 && c.PriorRanS > 0
	leastS := 2 * c.RanS
	switch {
	case c.Symptom == hang && c.IsGroup:
		leastS = min(leastS, hungGroupRunS)
	case c.Symptom == hang && c.Progress == Saved:
		leastS = 0 // The node stood out from its peers, and the time until a first hang says nothing about the next.
	case c.Progress != NoProgress && standsOut:
		leastS = 3 * min(c.RanS, c.PriorRanS) // The node may have been sound for most of the longer run.
	case c.Progress != NoProgress:
		leastS = 3 * (c.RanS + c.PriorRanS) // It made progress with the node too, and may crash now and then anywhere.
	}
	return uint32(max(0, leastS))
}

// JudgeSuspect says what a started attempt without an open diagnosis shows about a node that has a suspicion.
func JudgeSuspect(v *state.View, a *apiv1.Attempt, suspect *apiv1.AvoidedNode) Verdict {
	s, n := suspect.Suspicion, v.NodeByName(suspect.Node)
	if n == nil || n.Resumes != suspect.Resumes { // It was removed, repaired or resumed since.
		return Dropped
	}
	verdict := Undecided
	switch {
	case s.Step != nil:
		verdict = judgeByGroup(v, a, suspect)
	case a.Number > s.Attempt:
		verdict = judgeByAttempt(v, a, suspect)
	default:
		return Undecided
	}
	// After any other end, the job has failed without the node too, or has met an outage, or may run other code next.
	wasOnlyInterrupted := a.Failure == preemption || a.Failure == timeLimit || a.Failure == hardware && a.FaultNode != ""
	if verdict == Undecided && !records.IsLive(a) && !wasOnlyInterrupted && !hasUnrelatedFailure(v, a, suspect) {
		return Dropped
	}
	return verdict
}

// hasUnrelatedFailure reports whether a wide attempt has failed first at another rank than the suspect's, and not as
// in an outage.
func hasUnrelatedFailure(v *state.View, a *apiv1.Attempt, suspect *apiv1.AvoidedNode) bool {
	nodes := records.NodesOf(a.Placement)
	mayBeOutage := a.Failure != hang && !hasReportedNewStep(a) && !a.HasSaved
	if len(nodes) < wideJobNodes || !isProgramFailure(a.Failure) || mayBeOutage || a.Action == hold {
		return false
	}
	var positions []int
	for _, e := range a.Diagnosis.GetEvidence() {
		if e.Kind == apiv1.Evidence_KIND_FAILED_FIRST || e.Kind == apiv1.Evidence_KIND_STALLED_FIRST {
			positions = append(positions, slices.Index(nodes, v.NodeByName(e.Node).GetNumber())+1)
		}
	}
	return len(positions) > 0 && !slices.Contains(positions, int(suspect.Position))
}

// includesSuspect reports whether a placement has the suspect, or a pod on the suspect's machine.
func includesSuspect(v *state.View, placement *apiv1.Placement, suspect *apiv1.AvoidedNode) bool {
	nodes := records.NodesOf(placement)
	return slices.ContainsFunc(pools.NodesOfSuspect(v, suspect), func(n *apiv1.Node) bool { return slices.Contains(nodes, n.Number) })
}

func judgeByAttempt(v *state.View, a *apiv1.Attempt, suspect *apiv1.AvoidedNode) Verdict {
	s := suspect.Suspicion
	hasWaitedLong := a.Number == s.Attempt+1 && a.StartTime.Seconds-s.Time.Seconds > maxRestartWaitS
	if hasWaitedLong || includesSuspect(v, a.Placement, suspect) {
		return Dropped
	}
	hasCompleted := a.FinalState == apiv1.JobState_JOB_STATE_COMPLETED
	hasProgressed := hasCompleted || progressOfAttempt(v, v.Job(a.JobId), a) != NoProgress
	hasFailedAgain := isProgramFailure(a.Failure) || a.Diagnosis.GetBlamesByOutput()
	if hasProgressed && !hasFailedAgain && ranS(v, a) >= int64(s.LeastRunS) {
		return Confirmed
	}
	return Undecided
}

// judgeByGroup goes by time, as progressOfGroup does.
func judgeByGroup(v *state.View, a *apiv1.Attempt, suspect *apiv1.AvoidedNode) Verdict {
	s := suspect.Suspicion
	group := v.Step(a.JobId, s.Attempt, s.GetStep()).GetSpec().GetGroup().GetIndex()
	for step := range v.AttemptSteps(a.JobId, a.Number) {
		isOfGroup := step.Spec.GetGroup() != nil && step.Spec.Group.Index == group
		isLater := a.Number > s.Attempt || step.Id > s.GetStep()
		if !isOfGroup || !isLater || step.StartTime == nil || includesSuspect(v, step.Placement, suspect) {
			continue
		}
		if isProgramFailure(step.Diagnosis.GetFailure()) || step.Diagnosis.GetBlamesByOutput() {
			return Dropped
		}
		until := cmp.Or(step.Progress.GetLastTime(), step.EndTime, v.Now())
		if until.Seconds-step.StartTime.Seconds >= int64(max(s.LeastRunS, v.Settings().ProgressAfterS)) {
			return Confirmed
		}
	}
	return Undecided
}
