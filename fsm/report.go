package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/internal/curve"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
)

// maxReports bounds the lines of one command, as the protocol says.
const maxReports = 1000

// sameInstance reports whether two instances are the same life of an agent.
func sameInstance(a, b *apiv1.Instance) bool {
	return a.GetBootId() == b.GetBootId() && a.GetNonce() == b.GetNonce()
}

// reportTasks takes in what a node reports. Lines of another instance or fence are history: they are acknowledged and change
// nothing. An earlier epoch of the same instance only says that the node was thought lost meanwhile: what goes on there is protected
// by its fence, and what it reports is true. Lines that make no sense are acknowledged too, with a refusal each, so that a journal cannot get stuck.
func (m *Machine) reportTasks(r *logv1.ReportTasks) *logv1.Result {
	if len(r.Reports) > maxReports {
		return txn.Refused(txn.Refuse("TOO_MANY", "reports", "%d reports came at once; at most %d may", len(r.Reports), maxReports))
	}
	n := m.s.Node(r.Node)
	if n == nil || n.Epoch < r.Epoch || !sameInstance(n.Instance, r.Instance) {
		return &logv1.Result{}
	}
	result := &logv1.Result{}
	for _, line := range r.Reports {
		if line = underAttemptFence(&m.s.View, n.Number, line); line == nil {
			continue
		}
		var refusal *apiv1.ErrorDetail
		switch event := line.Event.(type) {
		case *logv1.TaskReport_StepEnded:
			m.requeueIfScriptUnusable(n, line, event.StepEnded)
			refusal = m.stepEnded(n.Number, line, event.StepEnded)
		case *logv1.TaskReport_AttemptReaped:
			m.attemptReaped(n.Number, line)
		case *logv1.TaskReport_PrepareFailed:
			m.prepareFailed(n.Number, line, event.PrepareFailed)
		case *logv1.TaskReport_CheckpointSeen:
			refusal = m.checkpointSeen(n.Number, line, event.CheckpointSeen)
		case *logv1.TaskReport_Hung:
			refusal = m.hung(n.Number, line, event.Hung)
		case *logv1.TaskReport_Progressed:
			m.noteTraining(m.attemptFrom(n.Number, line), event.Progressed)
			m.noteFiniteLoss(m.attemptFrom(n.Number, line), event.Progressed.GetFiniteLoss())
			m.progressed(n.Number, line, event.Progressed)
			curve.TakeLosses(m.tx(), m.attemptFrom(n.Number, line), event.Progressed.GetLossRange())
			m.endLastingDivergence(m.attemptFrom(n.Number, line))
		case *logv1.TaskReport_LastLosses:
			curve.TakeLosses(m.tx(), m.attemptFrom(n.Number, line), event.LastLosses)
		case *logv1.TaskReport_HangInspected:
			m.takeHangInspection(n, line, event.HangInspected)
		case *logv1.TaskReport_BadOutput:
			m.takeBadOutput(n.Number, line, event.BadOutput)
		case *logv1.TaskReport_Warning:
			m.takeWarning(m.attemptFrom(n.Number, line), event.Warning)
			m.endLastingDivergence(m.attemptFrom(n.Number, line))
		case *logv1.TaskReport_Finding:
			permit.TakeReport(m.tx(), m.attemptFrom(n.Number, line), event.Finding)
		case *logv1.TaskReport_TrainingEnd:
			m.takeTrainingEnd(m.attemptFrom(n.Number, line), event.TrainingEnd)
		case *logv1.TaskReport_EvaluatedReplaced:
			m.noteEvaluatedReplaced(m.attemptFrom(n.Number, line))
		case *logv1.TaskReport_PairAnswer:
			m.takePairAnswer(m.attemptFrom(n.Number, line), n.Number, event.PairAnswer)
		case *logv1.TaskReport_LocalReplicated:
			m.noteLocalCheckpoint(m.attemptFrom(n.Number, line), event.LocalReplicated)
		case *logv1.TaskReport_UnusedCheckpointStep:
			m.noteUnusedCheckpoint(m.attemptFrom(n.Number, line), event.UnusedCheckpointStep)
		case *logv1.TaskReport_ImageResolved:
			refusal = m.pinImage(n.Number, line, event.ImageResolved)
		case *logv1.TaskReport_InfrastructureFault:
			refusal = m.takeInfrastructureFault(n.Number, line, event.InfrastructureFault)
		default:
			refusal = txn.Refuse("REPORT_MALFORMED", txn.JobSubject(line.JobId), "line %d of the journal says nothing", line.JournalId)
		}
		if refusal != nil {
			result.Refusals = append(result.Refusals, refusal)
		}
	}
	return result
}

// attemptFrom returns the attempt that a line is about; nil unless its node still has a part in it.
func (m *Machine) attemptFrom(node uint32, line *logv1.TaskReport) *apiv1.Attempt {
	if a := m.attemptOf(line.JobId, line.Fence); slices.Contains(a.GetUnaccounted(), node) {
		return a
	}
	return nil
}

// attemptReaped accounts for an attempt on a node.
func (m *Machine) attemptReaped(node uint32, line *logv1.TaskReport) {
	m.addGPUUsage(node, line)
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil {
		m.leftoverReaped(node, line)
		return
	}
	if isStartedLeftover(a, node) {
		m.confirmCleanup(a, node)
		return
	}
	if _, index := holding(a, node); index < 0 {
		return
	}
	if !slices.Contains(a.Unaccounted, node) {
		return
	}
	if a.State == attemptPreparing || a.State == attemptRunning {
		// Nothing is left of work that should be there: that is a failure of the node.
		a = m.loseFrom(a, m.s.Node(node), fmt.Sprintf("node %s reported that nothing is left of the attempt", m.s.Node(node).Spec.Name))
	}
	a = m.takeEvidence(a, node, true)
	m.confirmCleanupKeeping(a, node, m.keepIfHealthy(a, node))
}

// leftoverReaped accounts for an earlier placement on a node that left the attempt.
func (m *Machine) leftoverReaped(node uint32, line *logv1.TaskReport) {
	a := m.s.Attempt(line.JobId, line.Fence.GetAttempt())
	if a == nil || a.Fence.Incarnation != line.Fence.GetIncarnation() {
		return
	}
	if h, _ := holding(a, node); h != nil && h.leftover && h.placement == line.Fence.Placement {
		m.confirmCleanup(a, node)
	}
}

// prepareFailed takes in that a node could not prepare. Where the request is at fault the attempt ends. Otherwise the node is marked: whether
// another takes its place or the attempt ends is for the leader to decide, because it knows what is free.
func (m *Machine) prepareFailed(node uint32, line *logv1.TaskReport, f *logv1.PrepareFailed) {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil {
		return
	}
	if _, index := holding(a, node); index < 0 {
		return
	}
	sentence := fmt.Sprintf("node %s: %s", m.s.Node(node).Spec.Name, f.Sentence)
	switch {
	case a.State == attemptPreparing && f.StorageFault != nil:
		m.markStorageUnprepared(a, node, f.StorageFault, sentence)
	case a.State == attemptPreparing && f.UsersFault:
		m.finishAttempt(a, ending{class: classLaunch, sentence: sentence, fault: node, usersFault: true, exit: exit{signal: launchSignal}})
	case a.State == attemptPreparing:
		m.markUnprepared(a, node, sentence)
	case a.State == attemptRunning && f.StepId != nil:
		step := m.s.Step(line.JobId, a.Number, *f.StepId)
		if step != nil && step.State == apiv1.StepState_STEP_STATE_PREPARING && slices.Contains(step.Unreported, node) {
			// The node has nothing of the step; the others end what they prepared.
			isNodesFault, wasWanted := !f.UsersFault && f.StorageFault == nil, !step.Ending
			if m.s.Level() >= level.Launch && isNodesFault {
				m.recordLaunchFailure(node, sentence)
			}
			step = m.orderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, sentence)
			m.requeueForStorage(a, node, f.StorageFault)
			if isNodesFault && wasWanted {
				a = m.recordInfrastructureFault(a, &apiv1.InfrastructureFault{Kind: faultNotPrepared, Message: sentence, StepId: f.StepId})
				m.restartWithoutNode(a, node, sentence)
			}
			if step = m.s.Step(step.JobId, step.Attempt, step.Id); slices.Contains(step.Unreported, node) { // A replaced node has left it.
				m.leaveStep(step, node)
			}
		}
	case a.State == attemptRunning || a.State == attemptEnding || a.State == attemptEnded:
		// The attempt went on or ended without it: history.
	}
}

// markUnprepared records that a node could not prepare an attempt, and charges the node. Once for each attempt.
func (m *Machine) markUnprepared(a *apiv1.Attempt, node uint32, sentence string) {
	if isUnprepared(a, node) {
		return
	}
	next := state.CopyAttempt(a)
	next.Revision = m.rev
	next.Unprepared = append(slices.Clone(a.Unprepared), &apiv1.UnpreparedNode{Node: node, Placement: a.Fence.Placement, Sentence: sentence})
	m.s.PutAttempt(next)
	m.recordLaunchFailure(node, sentence)
}

// isUnprepared reports whether a node could not prepare an attempt.
func isUnprepared(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Unprepared, func(u *apiv1.UnpreparedNode) bool { return u.Node == node })
}

// stepEnded merges the exits of a step's tasks on one node.
func (m *Machine) stepEnded(node uint32, line *logv1.TaskReport, e *logv1.StepEnded) *apiv1.ErrorDetail {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil {
		return nil
	}
	step := m.s.Step(line.JobId, a.Number, e.StepId)
	if step == nil || state.StepEnded(step.State) || !slices.Contains(step.Unreported, node) {
		return nil
	}
	if step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending {
		return txn.Refuse("REPORT_MALFORMED", stepSubject(line.JobId, e.StepId), "node %s reports the end of %s, which has not been started",
			m.s.Node(node).Spec.Name, stepSubject(line.JobId, e.StepId))
	}
	next := state.CopyStep(step)
	next.Revision = m.rev
	var refusal *apiv1.ErrorDetail
	exits := e.Exits
	if m.s.Level() < level.Launch {
		refusal = m.checkExits(step, node, e)
		next.Exits = mergeExits(step.Exits, e.Exits)
	} else {
		exits, refusal = m.takeExits(next, node, e.Exits)
		m.measure(next, node, e)
		m.takeFirstFailure(next, node, shape.Ranks(step, node), e.FirstFailure)
		next.FirstError = firsterrors.Take(next.FirstError, e.FirstError, m.s.Node(node).Spec.Name)
	}
	next.EndSentence = cmp.Or(next.EndSentence, e.Sentence)
	if next.FinalState == apiv1.StepState_STEP_STATE_UNSPECIFIED {
		switch {
		case e.TimeLimit:
			next.FinalState = apiv1.StepState_STEP_STATE_TIMEOUT
		case e.Deadline:
			next.FinalState = apiv1.StepState_STEP_STATE_NODE_FAIL
		}
	}
	m.s.PutStep(next)
	a = m.noteNoticeSight(m.noteLostOutputs(a, e.Publications), e.NoticeSight)
	if e.GraceSignalled {
		m.noteInterrupted(a)
		a = m.s.Attempt(a.JobId, a.Number)
	}
	if e.Deadline {
		if !m.endIfSelfFencedInOutage(a, next, node, e) {
			m.endIfSelfFenced(a, next, node)
		}
		if next = m.s.Step(next.JobId, next.Attempt, next.Id); !slices.Contains(next.Unreported, node) {
			return refusal // The node was replaced.
		}
	} else if e.StorageFault != nil {
		m.requeueForStorage(m.s.Attempt(a.JobId, a.Number), node, e.StorageFault)
		next = m.s.Step(next.JobId, next.Attempt, next.Id)
	} else if m.endedByLostOrder(a, step, e) {
		m.finishAttempt(a, ending{
			class: classPreemption, at: m.endOf(next), // the controllers' outage is not the job's run time
			sentence: "it was ended by an order that was lost when the controllers' state went back in time",
		})
		next = m.s.Step(next.JobId, next.Attempt, next.Id)
	}
	if !next.Ending && len(next.Unreported) > 1 && !isStartedLeftover(a, node) && endsPeers(next, exits, e.Deadline) {
		next = m.orderStepEnd(next, next.FinalState, next.EndSentence)
	}
	m.leaveStep(next, node)
	return refusal
}

// endIfSelfFenced draws the conclusion from a step that a node stopped because it was cut off: the attempt has failed with the node. Left to the job's
// script, on another node, it would be an error of the job. A first step says so by its own end, unless the node was cut
// off for a whole fence delay: that node is charged like one that never came back.
func (m *Machine) endIfSelfFenced(a *apiv1.Attempt, step *apiv1.Step, node uint32) {
	first, has := firstStepID(m.s.Job(a.JobId).Spec.Kind)
	if m.s.Level() < level.Recovery || !has || a.State != attemptRunning || m.goesOnWithout(a, node) || isStartedLeftover(a, node) {
		return
	}
	if step.Id == first && FenceDelayOn(a, m.s.Node(node)) == 0 {
		if m.s.Level() >= level.DelayedFencing {
			m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) { s.FailedNode = m.s.Node(node).Spec.Name })
		}
		return
	}
	m.failNode(a, ending{class: classHardware, fault: node, sentence: fmt.Sprintf(
		"node %s was cut off from the controllers and stopped its tasks at the lease deadline", m.s.Node(node).Spec.Name)})
}

// endsPeers reports whether the end of tasks on one node ends the step on the others: a program that could not be
// executed, a supervisor that stopped itself, or an error where the user asked for that.
func endsPeers(step *apiv1.Step, exits []*apiv1.TaskExit, deadline bool) bool {
	if deadline {
		return true
	}
	for _, x := range exits {
		bad := x.Code != 0 || x.Signal != 0 || x.OutOfMemory
		if x.LaunchError != "" || bad && step.Spec.TaskOptions.GetKillOnBadExit() {
			return true
		}
	}
	return false
}

// checkExits compares the exits with the tasks that the node has. What is wrong is said and the rest is taken.
func (m *Machine) checkExits(step *apiv1.Step, node uint32, e *logv1.StepEnded) *apiv1.ErrorDetail {
	var reported uint64
	for _, x := range e.Exits {
		reported += uint64(x.Count)
		if uint64(x.FirstRank)+uint64(x.Count) > uint64(step.NumTasks) {
			return txn.Refuse("REPORT_MALFORMED", stepSubject(step.JobId, step.Id), "node %s reports rank %d; the step has %d tasks",
				m.s.Node(node).Spec.Name, uint64(x.FirstRank)+uint64(x.Count)-1, step.NumTasks)
		}
	}
	for _, g := range step.Placement.Groups {
		if slices.Contains(g.Nodes, node) && reported != uint64(g.Tasks) && !step.Ending {
			return txn.Refuse("REPORT_MALFORMED", stepSubject(step.JobId, step.Id), "node %s reports %d exits and has %d tasks of the step",
				m.s.Node(node).Spec.Name, reported, g.Tasks)
		}
	}
	return nil
}

// mergeExits adds ranges of exits to the result of an earlier call. It looks only at their neighbours, because the nodes of a wide step
// report in any order and leave many gaps meanwhile.
func mergeExits(known, more []*apiv1.TaskExit) []*apiv1.TaskExit {
	return mergeExitsIn(new(draft[*apiv1.TaskExit]), known, more)
}

func mergeExitsIn(d *draft[*apiv1.TaskExit], known, more []*apiv1.TaskExit) []*apiv1.TaskExit {
	if len(more) == 0 {
		return known
	}
	firstAfter := func(x *apiv1.TaskExit) int {
		return sort.Search(len(known), func(i int) bool { return known[i].FirstRank > x.FirstRank })
	}
	from := max(firstAfter(slices.MinFunc(more, compareFirstRanks))-1, 0)
	to := min(firstAfter(slices.MaxFunc(more, compareFirstRanks))+1, len(known))
	return d.replace(known, from, to, foldExits(slices.Concat(known[from:to], more))...)
}

func compareFirstRanks(a, b *apiv1.TaskExit) int { return cmp.Compare(a.FirstRank, b.FirstRank) }

// foldExits sorts ranges of exits in place, and returns them with the neighbours folded that ended in the same way.
func foldExits(all []*apiv1.TaskExit) []*apiv1.TaskExit {
	slices.SortStableFunc(all, compareFirstRanks)
	var merged []*apiv1.TaskExit
	for _, x := range all {
		if n := len(merged); n > 0 && follows(merged[n-1], x) {
			last := merged[n-1]
			merged[n-1] = &apiv1.TaskExit{
				FirstRank: last.FirstRank, Count: last.Count + x.Count, Code: x.Code, Signal: x.Signal,
				LaunchError: x.LaunchError, OutOfMemory: x.OutOfMemory, EndedBySupervisor: x.EndedBySupervisor,
			}
			continue
		}
		merged = append(merged, x)
	}
	return merged
}

func follows(a, b *apiv1.TaskExit) bool {
	return a.FirstRank+a.Count == b.FirstRank && a.Code == b.Code && a.Signal == b.Signal && a.LaunchError == b.LaunchError &&
		a.OutOfMemory == b.OutOfMemory && a.EndedBySupervisor == b.EndedBySupervisor
}
