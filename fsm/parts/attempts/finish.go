package attempts

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/totals"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Finish ends a live attempt: every way an attempt can end goes through here. Its nodes confirm the cleanup later.
func (m *Manager) Finish(a *apiv1.Attempt, e outcome.Ending) {
	if outcome.IsDiscarded(m.View(), a) {
		a = m.Notices.OrderKill(a, &apiv1.SignalOrder{Full: true})
	}
	a, e = m.Outcome.Revise(a, e)
	if e.Class == records.ClassPreemption && a.Notice.GetCause() == records.NoticeRestart {
		e.Class, e.Message, e.IsRestart = records.ClassRequeued, a.Restart.GetMessage(), true
	}
	forNode := e
	e = m.Outcome.SpareUnstarted(a, e)
	next := state.CopyAttempt(a)
	next.AwaitsVerdict = false
	next.PreemptedBy, e.Cancelled = m.chargePreemptor(a, e.Class)
	m.NoteProgress(a)
	job := m.State.Job(a.JobId)
	if e.At == nil {
		e.At = m.Now()
	}
	next.ChargedUntil = m.Devices.ChargeUse(a, e.At, true).ChargedUntil
	next.Suspension = devices.Lifted(a.Suspension, e.At)
	if a.Suspension.GetByOperator() && e.Class != records.ClassRequeued && m.State.Level() >= level.KeptSuspensions {
		next.Suspension.ByOperator = true // A restart then waits for the operator.
	}
	next.State, next.EndTime, next.Failure, next.EndSentence, next.Revision = records.AttemptEnding, e.At, e.Class, e.Message, m.Revision
	if n := m.State.Node(e.FaultNode); n != nil && !(e.UsersFault && m.State.Level() >= level.UnstartedNeedsNoCleanup) {
		next.FaultNode = n.Spec.Name
	}
	if m.State.Level() >= level.Recovery {
		next.FaultTime = outcome.FaultTime(a, e)
	}
	ended := a
	if m.State.Level() >= level.Diagnoses {
		ended = next
		m.Diagnoser.DropGroupDiagnoses(next)
		next.Hang = hangs.Complete(m.View(), next.Hang)
	}
	f := m.decideFollowUp(job, ended, e)
	next.Findings = m.State.Attempt(a.JobId, a.Number).Findings // A diagnosis may have added some.
	reason := m.RecordOutcome(job, a, next, e, f)
	closeWatch(next)
	next.PairSearch = m.Diagnoser.OpenPairSearch(next)
	if next.FinalState != records.JobCompleted {
		m.ForgetOutputs(next)
	}
	m.State.PutAttempt(next)
	if e.Class == records.ClassHardware && f.Diagnosis == nil && m.State.Level() >= level.Diagnoses {
		m.Diagnoser.QueueReview(a)
	}
	if !diagnosis.IsOpen(f.Diagnosis) {
		totals.CountFailure(m.Tx, e.Class)
		incidents.RecordAttempt(m.Tx, next)
	}
	m.Devices.DropKept(next, func(l *apiv1.Leftover) bool {
		return next.KeepUntil == nil || slices.Contains(records.NoticeOf(a).GetLeaving(), l.Node)
	})
	for _, step := range slices.Collect(m.State.LiveSteps(a.JobId, a.Number)) {
		if !step.Ending {
			m.OrderStepEnd(step, outcome.StepStateFor(e.Class), e.Message)
		}
	}
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.Completing, s.Suspension, s.Observations = true, next.Suspension, nil
		s.ExitCode, s.ExitSignal, s.ServicesReady = e.Exit.Code, e.Exit.Signal, false
		m.ShowOutcome(s, next, e, f, reason)
	})
	if e.Class == records.ClassLaunch && !e.UsersFault && e.FaultNode != 0 && !records.IsUnprepared(a, e.FaultNode) {
		m.Blame.RecordLaunchFailure(e.FaultNode, e.Message)
	}
	isChargeable := a.StartTime != nil || m.State.Level() < level.Incidents
	if forNode.Class == records.ClassHardware && m.State.Level() >= level.Recovery && isChargeable && !records.IsUnprepared(a, forNode.FaultNode) {
		m.Blame.RecordHardwareFault(forNode.FaultNode, a.JobId, e.Message)
	}
	m.TouchAttempt(next)
}

// RecordOutcome writes what follows into next, the ended copy of a. It returns the reason of a job that is not queued again.
func (m *Manager) RecordOutcome(job *apiv1.Job, a, next *apiv1.Attempt, e outcome.Ending, f FollowUp) (reason apiv1.WaitReason) {
	if m.State.Level() >= level.Recovery {
		m.RecordFollowUp(next, f)
	}
	switch {
	case f.Requeues:
		next.FinalState = records.JobPending
	case e.Class == apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT && m.reachedDeadline(job, a):
		next.FinalState, reason = records.JobDeadline, apiv1.WaitReason_WAIT_REASON_DEADLINE
	default:
		next.FinalState, reason = outcome.FinalOutcome(e)
	}
	return reason
}

// ShowOutcome writes what follows on an ended attempt into its job's status.
func (m *Manager) ShowOutcome(s *apiv1.JobStatus, a *apiv1.Attempt, e outcome.Ending, f FollowUp, reason apiv1.WaitReason) {
	s.Sentence = e.Message
	if m.State.Level() >= level.DelayedFencing && a.Failure == records.ClassHardware && a.FaultNode != "" {
		s.FailedNode = a.FaultNode
	}
	switch {
	case diagnosis.IsOpen(f.Diagnosis):
		s.Reason, s.Ahead = apiv1.WaitReason_WAIT_REASON_CLEANING, true
	case a.FinalState == records.JobPending:
		runs.Uncap(s)
		s.ContinuesRun = runs.LeewayOf(m.View(), m.State.Job(a.JobId)).MayBeCapped
		carryTimeLimit(m.State.Level(), s, a)
		m.scheduleRestart(s, e, f)
		if a.Suspension.GetByOperator() {
			s.Held, s.Ahead, s.Sentence = records.HeldByOperator, false, "held, because an operator had suspended it: "+e.Message
		}
	default:
		s.Reason, s.EndTime, s.Ahead = reason, e.At, false
		if a.FinalState == records.JobCancelled {
			s.CancelledBy = m.Caller().Uid
		}
	}
}

// scheduleRestart sets when and whether a job that is queued again may be placed.
func (m *Manager) scheduleRestart(s *apiv1.JobStatus, e outcome.Ending, f FollowUp) {
	s.Reason = apiv1.WaitReason_WAIT_REASON_CLEANING
	if e.Hold {
		s.Held = records.HeldByUser
	}
	if e.NotBefore != nil {
		s.NotBefore = e.NotBefore
	}
	if m.State.Level() >= level.Recovery {
		m.recordRequeue(s, e.Class, f)
	}
	if e.Storage {
		m.waitForStorage(s, e)
		return
	}
	s.StorageFault, s.StorageFailures = nil, 0
	if e.Class != records.ClassLaunch || e.IsOutage {
		return
	}
	s.LaunchFailures++
	if tries := m.State.Settings().LaunchTries; s.LaunchFailures >= tries {
		s.Held, s.NotBefore = records.HeldByOperator, nil
		s.Sentence = fmt.Sprintf("held after %d failed launches, the last one: %s; release it when the cause is gone", s.LaunchFailures, e.Message)
		m.NoteHeldByMuster(s)
		return
	}
	// 2^(n-1) seconds after the n-th failure, up to an hour: a broken node costs little time, and a broken cluster gets few tries.
	delay := int64(1) << min(s.LaunchFailures-1, 12)
	s.NotBefore = &timestamppb.Timestamp{Seconds: m.Now().Seconds + min(delay, 3600), Nanos: m.Now().Nanos}
}

// chargePreemptor notes for whom an attempt ended that was preempted, and charges that job with what was lost. It returns whether the attempt's job is not to be
// queued again.
func (m *Manager) chargePreemptor(a *apiv1.Attempt, class apiv1.FailureClass) (by uint32, cancelled bool) {
	n := records.NoticeOf(a)
	if m.State.Level() < level.Preemption || class != records.ClassPreemption || n == nil || n.Cause != records.NoticePreemption {
		return 0, false
	}
	y := preempt.Of(m.View(), m.Reservations.Book(m.View())).Yield(a)
	cancelled = y != nil && y.Cancelled && !records.IsResizing(a)
	if job := m.State.Job(n.ForJob); job != nil {
		price := preempt.Price(m.View(), a, cancelled, m.Now().Seconds)
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.PreemptedGpuS = bounds.SaturatingAdd(s.PreemptedGpuS, price) })
	}
	return n.ForJob, cancelled
}

// NoteProgress begins a job's budget for preemption anew if an attempt of it made progress. It is called when an attempt saves or ends.
func (m *Manager) NoteProgress(a *apiv1.Attempt) {
	m.Diagnoser.QueueRemedyReview(a)
	job := m.State.Job(a.JobId)
	if job.Status.PreemptedGpuS == 0 || a.StartTime == nil || job.Status.Attempt != a.Number {
		return
	}
	until := cmp.Or(a.EndTime, m.Now())
	if recovery.Progressed(recovery.Case{Spec: job.Spec, Status: job.Status, Settings: m.State.Settings(), Ledger: m.State.Ledger(job.Id), Attempt: a.Number,
		Started: true, RanS: records.RanS(a, until)}) {
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.PreemptedGpuS = 0 })
	}
}

// ForgetOutputs drops what an attempt published that did not end well. The caller stores the attempt.
func (m *Manager) ForgetOutputs(a *apiv1.Attempt) {
	blobs.DropGenerated(m.Tx, a.OutputsBlob)
	a.OutputsBlob = ""
}

// closeWatch is for an attempt that is about to be stored as ended. A warning and its stacks stay if they may explain the
// end, such as a collective's timeout.
func closeWatch(next *apiv1.Attempt) {
	next.Inspection = nil
	if next.Watch != nil && (next.FinalState == records.JobCompleted || next.Failure == records.ClassHang) {
		next.Watch, next.LastInspection = proto.CloneOf(next.Watch), nil
		next.Watch.WarningMessage = ""
	}
}

// reachedDeadline reports whether the time limit that ended an attempt was its deadline.
func (m *Manager) reachedDeadline(job *apiv1.Job, a *apiv1.Attempt) bool {
	if job.Spec.Deadline == nil || a.StartTime == nil {
		return false
	}
	if c := job.Status.Cap; c != nil {
		return c.Cause == apiv1.TimeCap_CAUSE_DEADLINE
	}
	return a.TimeLimitS < job.Status.TimeLimitS || a.Suspension != nil && !records.Later(job.Spec.Deadline, m.Now())
}
