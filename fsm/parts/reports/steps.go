package reports

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// stepEnded merges the exits of a step's tasks on one node.
func (m *Manager) stepEnded(node uint32, line *logv1.TaskReport, e *logv1.StepEnded) *apiv1.ErrorDetail {
	a := m.AttemptOf(line.JobId, line.Fence)
	if a == nil {
		return nil
	}
	step := m.State.Step(line.JobId, a.Number, e.StepId)
	if step == nil || state.StepEnded(step.State) || !slices.Contains(step.Unreported, node) {
		return nil
	}
	if step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending {
		return txn.Refuse("REPORT_MALFORMED", records.StepSubject(line.JobId, e.StepId), "node %s reports the end of %s, which has not been started",
			m.State.Node(node).Spec.Name, records.StepSubject(line.JobId, e.StepId))
	}
	next := state.CopyStep(step)
	next.Revision = m.Revision
	var refusal *apiv1.ErrorDetail
	exits := e.Exits
	if m.State.Level() < level.Launch {
		refusal = m.checkExits(step, node, e)
		next.Exits = attempts.MergeExits(step.Exits, e.Exits)
	} else {
		exits, refusal = m.Attempts.TakeExits(next, node, e.Exits)
		m.measure(next, node, e)
		m.takeFirstFailure(next, node, shape.Ranks(step, node), e.FirstFailure)
		next.FirstError = firsterrors.Take(next.FirstError, e.FirstError, m.State.Node(node).Spec.Name)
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
	m.State.PutStep(next)
	a = m.noteNoticeSight(m.Outcome.NoteLostOutputs(a, e.Publications), e.NoticeSight)
	if e.GraceSignalled {
		m.Notices.NoteInterrupted(a)
		a = m.State.Attempt(a.JobId, a.Number)
	}
	if e.Deadline {
		if !m.endIfSelfFencedInOutage(a, next, node, e) {
			m.endIfSelfFenced(a, next, node)
		}
		if next = m.State.Step(next.JobId, next.Attempt, next.Id); !slices.Contains(next.Unreported, node) {
			return refusal // The node was replaced.
		}
	} else if e.StorageFault != nil {
		m.Attempts.RequeueForStorage(m.State.Attempt(a.JobId, a.Number), node, e.StorageFault)
		next = m.State.Step(next.JobId, next.Attempt, next.Id)
	} else if m.Outcome.EndedByLostOrder(a, step, e) {
		m.Attempts.Finish(a, outcome.Ending{
			Class: records.ClassPreemption, At: m.Attempts.EndOf(next), // the controllers' outage is not the job's run time
			Message: "it was ended by an order that was lost when the controllers' state went back in time",
		})
		next = m.State.Step(next.JobId, next.Attempt, next.Id)
	}
	isBroken := endsPeers(next, exits, e.Deadline) || records.IsServiceStep(m.View(), next) // A server needs all its nodes.
	if !next.Ending && len(next.Unreported) > 1 && !records.IsStartedLeftover(a, node) && isBroken {
		next = m.Attempts.OrderStepEnd(next, next.FinalState, next.EndSentence)
	}
	m.Attempts.LeaveStep(next, node)
	return refusal
}

// measure takes in when a step's tasks ran on one node, and what they used.
func (m *Manager) measure(step *apiv1.Step, node uint32, e *logv1.StepEnded) {
	if e.ElapsedMs > 0 || e.ExecTime != nil {
		step.ElapsedMs = max(step.ElapsedMs, e.ElapsedMs)
	} else {
		m.Attempts.Unmeasured(step)
	}
	if t := e.ExecTime; t != nil && t.CheckValid() == nil {
		if step.FirstExecTime == nil || records.Later(step.FirstExecTime, t) {
			step.FirstExecTime = t
		}
		if step.LastExecTime == nil || records.Later(t, step.LastExecTime) {
			step.LastExecTime = t
		}
		first, last := step.FirstExecTime, step.LastExecTime
		step.StartSkewUs = uint64((last.Seconds-first.Seconds)*1e6 + (int64(last.Nanos)-int64(first.Nanos))/1e3)
	}
	if e.Usage != nil {
		step.Usage = addUsage(step.Usage, e.Usage, node, shape.Ranks(step, node))
	}
}

// addUsage adds what tasks of one node used: times and memory are sums over tasks, the highest memory is that of the task with most (of several,
// the first that was reported). Who had it is the reporting node, whatever it says.
func addUsage(sum, u *apiv1.StepUsage, node uint32, ranks []uint32) *apiv1.StepUsage {
	total := &apiv1.StepUsage{
		Tasks: uint32(min(uint64(sum.GetTasks())+uint64(min(u.Tasks, uint32(len(ranks)))), shape.MaxTasks)), UserMs: bounds.SaturatingAdd(sum.GetUserMs(), u.UserMs),
		SystemMs: bounds.SaturatingAdd(sum.GetSystemMs(), u.SystemMs), TotalRssKb: bounds.SaturatingAdd(sum.GetTotalRssKb(), u.TotalRssKb),
		MaxRssKb: sum.GetMaxRssKb(), MaxRssRank: sum.GetMaxRssRank(), MaxRssNode: sum.GetMaxRssNode(),
	}
	if u.MaxRssKb > total.MaxRssKb && len(ranks) > 0 {
		total.MaxRssKb, total.MaxRssNode, total.MaxRssRank = u.MaxRssKb, node, ranks[0]
		if _, own := slices.BinarySearch(ranks, u.MaxRssRank); own {
			total.MaxRssRank = u.MaxRssRank
		}
	}
	return total
}

// takeFirstFailure keeps the first task of a step that ended with an error, by the nodes' clocks; of two at the same time the lower rank.
func (m *Manager) takeFirstFailure(step *apiv1.Step, node uint32, ranks []uint32, f *apiv1.FailedTask) {
	if f == nil || len(f.LastLines) > bounds.MaxNameBytes {
		return
	}
	if _, own := slices.BinarySearch(ranks, f.Rank); !own {
		return
	}
	// The entry was decoded a moment ago: its messages belong to nobody else.
	f.Node = node
	if f.Time == nil || f.Time.CheckValid() != nil {
		f.Time = m.Now()
	}
	if first := step.FirstFailure; first == nil || records.Later(first.Time, f.Time) || !records.Later(f.Time, first.Time) && f.Rank < first.Rank {
		step.FirstFailure = f
	}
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

// noteNoticeSight takes in what a node says of the notice file at the end of a step, and returns the attempt.
func (m *Manager) noteNoticeSight(a *apiv1.Attempt, sight apiv1.NoticeSight) *apiv1.Attempt {
	if sight == apiv1.NoticeSight_NOTICE_SIGHT_UNSPECIFIED { // The step began before the upgrade.
		sight = apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN
	}
	if m.State.Level() < level.FinishedRuns || a.Notice == nil || sight <= a.NoticeSight || !policy.Applies(m.State.Job(a.JobId).Spec) {
		return a
	}
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.NoticeSight = sight })
}

// endIfSelfFenced draws the conclusion from a step that a node stopped because it was cut off: the attempt has failed with the node. Left to the job's
// script, on another node, it would be an error of the job. A first step says so by its own end, unless the node was cut
// off for a whole fence delay: that node is charged like one that never came back.
func (m *Manager) endIfSelfFenced(a *apiv1.Attempt, step *apiv1.Step, node uint32) {
	first, has := records.FirstStepID(m.State.Job(a.JobId).Spec.Kind)
	if m.State.Level() < level.Recovery || !has || a.State != records.AttemptRunning || m.Attempts.GoesOnWithout(a, node) || records.IsStartedLeftover(a, node) {
		return
	}
	if step.Id == first && records.FenceDelayOn(a, m.State.Node(node)) == 0 {
		if m.State.Level() >= level.DelayedFencing {
			m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) { s.FailedNode = m.State.Node(node).Spec.Name })
		}
		return
	}
	m.Attempts.FailNode(a, outcome.Ending{Class: records.ClassHardware, FaultNode: node, Message: fmt.Sprintf(
		"node %s was cut off from the controllers and stopped its tasks at the lease deadline", m.State.Node(node).Spec.Name)})
}

// endIfSelfFencedInOutage ends a running attempt as a failure of the control plane if a node's step reached its fencing deadline in
// the last outage, and reports whether that was so. If the step is a group's, only that group restarts.
func (m *Manager) endIfSelfFencedInOutage(a *apiv1.Attempt, step *apiv1.Step, node uint32, e *logv1.StepEnded) bool {
	outage := m.State.Outage()
	isScriptFailure := step.Id == state.BatchStep && e.FirstFailure != nil // An agent reports a partition within the job so.
	delay := records.FenceDelayOn(a, m.State.Node(node))
	selfFences := m.State.Job(a.JobId).Spec.AutomaticRecovery || delay > 0
	hasSelfFenced := selfFences && !isScriptFailure && step.StartTime != nil
	if outage == nil || !hasSelfFenced || a.State != records.AttemptRunning || m.Attempts.GoesOnWithout(a, node) || records.IsStartedLeftover(a, node) {
		return false
	}
	ranMs := min(e.ElapsedMs, uint64(max(0, m.NowNs()-records.Nanos(step.StartTime))/records.NsPerMs))
	fencedAt := records.Nanos(step.StartTime) + int64(ranMs)*records.NsPerMs
	deadline := fencedAt - delay.Nanoseconds()
	if deadline < records.Nanos(outage.StartTime) || deadline > records.LastSelfFenceNs(outage, m.State.Settings()) {
		return false
	}
	if records.IsGroupStep(step) {
		return true
	}
	m.Attempts.Finish(a, outcome.Ending{
		Class:  records.ClassControlPlane,
		Failed: &timestamppb.Timestamp{Seconds: fencedAt / 1e9, Nanos: int32(fencedAt % 1e9)},
		Message: fmt.Sprintf("the controllers renewed no lease of node %s during an outage of %d s, and too few other nodes answered it, so it self-fenced",
			m.State.Node(node).Spec.Name, outage.EndTime.Seconds-outage.StartTime.Seconds),
	})
	return true
}
