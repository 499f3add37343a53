package attempts

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// OrderStepEnd tells a step's nodes to end it. The first order's state and sentence stay.
func (m *Manager) OrderStepEnd(step *apiv1.Step, final apiv1.StepState, message string) *apiv1.Step {
	next := state.CopyStep(step)
	next.Ending, next.Revision = true, m.Revision
	if next.FinalState == apiv1.StepState_STEP_STATE_UNSPECIFIED {
		next.FinalState = final
	}
	next.EndSentence = cmp.Or(next.EndSentence, message)
	m.State.PutStep(next)
	m.TouchPlacement(next.Placement)
	m.NoteReplicaStep(next)
	return next
}

// NoteReplicaStep has the roles of a step's attempt reviewed, if it is the step of a replica.
func (m *Manager) NoteReplicaStep(step *apiv1.Step) {
	if jobroles.IsReplica(step.Spec) {
		m.Roles.QueueReview(step.JobId, step.Attempt)
	}
}

// abandonSteps takes a node that has nothing left of an attempt out of the attempt's steps.
func (m *Manager) abandonSteps(a *apiv1.Attempt, node uint32) {
	for _, step := range slices.Collect(m.State.LiveSteps(a.JobId, a.Number)) {
		if slices.Contains(step.Unreported, node) {
			step = state.CopyStep(step)
			m.Unmeasured(step)
			m.LeaveStep(step, node)
		}
	}
}

// LeaveStep records that a node has no task of a step left; the last one ends the step.
func (m *Manager) LeaveStep(step *apiv1.Step, node uint32) {
	next := state.CopyStep(step)
	next.Revision = m.Revision
	next.Unreported = without(&m.drafts.unreported, step.Unreported, node)
	if len(next.Unreported) > 0 {
		m.State.PutStep(next)
		return
	}
	result := outcome.ResultOf(next)
	if m.State.Level() >= level.InfrastructureFaults && !records.IsServiceStep(m.View(), next) {
		result = outcome.FailIfTasksWereKilled(next, result)
	}
	next.State, next.EndTime = result.State, m.EndOf(next)
	next.Suspension = devices.Lifted(next.Suspension, next.EndTime)
	next.EndSentence = cmp.Or(next.EndSentence, result.Message)
	m.State.PutStep(next)
	m.TouchPlacement(next.Placement)
	if records.IsGroupStep(next) && m.State.Level() >= level.Diagnoses {
		m.Diagnoser.NoteGroupStepEnded(next)
	}
	m.NoteReplicaStep(next)
	m.stepOver(next, result)
}

// stepOver draws the job's conclusions from the end of a step.
func (m *Manager) stepOver(step *apiv1.Step, r outcome.StepResult) {
	job := m.State.Job(step.JobId)
	if job.Status.Attempt != step.Attempt {
		return
	}
	isWork := step.Id != state.BatchStep && !records.IsServiceStep(m.View(), step)
	if s := job.Status; isWork && (r.Exit.Code > s.DerivedExitCode || r.Exit.Signal > s.DerivedExitSignal) {
		job = m.ChangeJob(job, func(s *apiv1.JobStatus) {
			s.DerivedExitCode = max(s.DerivedExitCode, r.Exit.Code)
			s.DerivedExitSignal = max(s.DerivedExitSignal, r.Exit.Signal)
		})
	}
	first, has := records.FirstStepID(job.Spec.Kind)
	a := m.State.Attempt(step.JobId, step.Attempt)
	isCutOff := isCutOffByTimeLimit(m.View(), a, step)
	stepsDecide := a.State == records.AttemptRunning && !isCutOff && outcome.StepsDecideOutcome(m.View(), a)
	if stepsDecide {
		if m.awaitLastSteps(a) {
			return
		}
		step, r = m.State.Step(a.JobId, a.Number, state.BatchStep), outcome.StepResult{}
	}
	if !has || step.Id != first || a.State != records.AttemptRunning {
		return
	}
	end := outcome.Ending{Class: outcome.ClassOf(step.State), Message: step.EndSentence, Exit: r.Exit, Survived: job.Spec.NoKill && step.Id != state.BatchStep}
	if m.State.Level() >= level.Launch {
		end.At = step.EndTime
	}
	isJudged := policy.IsJudged(job.Spec)
	if stepsDecide && !isJudged {
		a, end = outcome.FailForTraining(m.Tx, a, end)
	}
	end = m.blameNotice(a, end)
	isOwnExit := end.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED || end.Class == records.ClassUserCode
	if isOwnExit && records.IsNearTimeLimit(a, step.EndTime) {
		end.Class, end.Message = records.ClassTimeLimit, "it exited after the notice of its time limit"
	} else if isOwnExit && isCutOff {
		end.Class, end.Message = records.ClassTimeLimit, m.DescribeOverTime(a)
	}
	if isJudged && end.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.AwaitsVerdict = true })
		return
	}
	a, end = outcome.CheckSuccess(m.Tx, a, end)
	m.Diagnoser.FinishUnlessDrilled(outcome.ContinueUnfinished(m.Tx, a, end))
}

// blameNotice turns an end that a notice has caused into a preemption.
func (m *Manager) blameNotice(a *apiv1.Attempt, end outcome.Ending) outcome.Ending {
	failedOnNotice := end.Class == apiv1.FailureClass_FAILURE_CLASS_USER_CODE && m.Notices.IsToldToLeave(a) // Most programs save and exit with an error then.
	if failedOnNotice || m.Notices.EndsAsPreempted(a, end.Class) {
		end.Class, end.Message = records.ClassPreemption, a.Notice.Sentence
	}
	return end
}

// FinishJudged ends a running attempt as its verdict says.
func (m *Manager) FinishJudged(a *apiv1.Attempt, end outcome.Ending) {
	script := m.State.Step(a.JobId, a.Number, state.BatchStep)
	end.At, end.Message = script.GetEndTime(), cmp.Or(end.Message, script.GetEndSentence())
	if end.Class == records.ClassUserCode {
		end = m.blameNotice(a, end)
	}
	m.Diagnoser.FinishUnlessDrilled(outcome.ContinueUnfinished(m.Tx, a, end))
}

// awaitLastSteps ends the steps that have outlasted their script, and reports whether there are any. srun hears of an
// exit before the controllers do, so a script's end can overtake the failure of its training.
func (m *Manager) awaitLastSteps(a *apiv1.Attempt) bool {
	live := slices.Collect(m.State.LiveSteps(a.JobId, a.Number))
	for _, step := range live {
		if !step.Ending {
			m.OrderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, "")
		}
	}
	return len(live) > 0
}

// Unmeasured notes that a node's tasks of a started step are over, and nobody knows since when: they count as having run until now.
func (m *Manager) Unmeasured(step *apiv1.Step) {
	if m.State.Level() < level.Launch || step.StartTime == nil {
		return
	}
	if ms := (m.NowNs() - records.Nanos(step.StartTime)) / 1e6; ms > 0 {
		step.ElapsedMs = max(step.ElapsedMs, uint64(ms))
	}
}

// EndOf returns when a step ended: its start and the longest time that a node measured from exec to the last task's end, so that the time in which
// nobody could hear of the end does not count; never before its start, never after now.
func (m *Manager) EndOf(step *apiv1.Step) *timestamppb.Timestamp {
	if m.State.Level() < level.Launch || step.StartTime == nil {
		return m.Now()
	}
	left := m.NowNs() - records.Nanos(step.StartTime)
	if left <= 0 || step.ElapsedMs >= uint64(left)/1e6 {
		return m.Now()
	}
	end := records.Nanos(step.StartTime) + int64(step.ElapsedMs)*1e6
	return &timestamppb.Timestamp{Seconds: end / 1e9, Nanos: int32(end % 1e9)}
}
