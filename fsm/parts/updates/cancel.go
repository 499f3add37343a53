package updates

import (
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// CancelJobs ends or signals jobs, each by itself.
func (m *Manager) CancelJobs(c *logv1.CancelJobs) *logv1.Result {
	if c.Signal > bounds.MaxSignal {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "signal", "there is no signal %d", c.Signal))
	}
	if c.BatchOnly && c.Full {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "signal", "only the batch shell and all steps exclude each other"))
	}
	if c.Complete && (c.Signal != 0 || c.Step != nil || c.ExitCode > records.MaxExitCode || c.ExitSignal > bounds.MaxSignal) {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "complete", "an allocation is given back as a whole, with an exit code up to %d and a signal up to %d", records.MaxExitCode, bounds.MaxSignal))
	}
	if c.Notification != "" && (c.Signal != 0 || c.Complete || c.Full || len(c.Notification) > bounds.MaxNameBytes) {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "notification", "a notification has at most %d bytes, and comes without a signal", bounds.MaxNameBytes))
	}
	if c.MissedDeadline && m.Caller().Kind != records.MemberKind {
		return txn.Refused(txn.Refuse("PERMISSION_DENIED", "missed_deadline", "only controllers find out that deadlines are missed"))
	}
	all, refusals := m.Depend.ResolveTargets(c.JobIds, c.Elements, true)
	if c.Step != nil && m.State.Level() >= level.ElementSteps {
		for i, id := range c.JobIds {
			all[i] = depend.Target{Id: id, Records: []uint32{id}}
		}
	}
	result := m.Depend.ChangeEach(all, refusals, func(job *apiv1.Job) *apiv1.ErrorDetail {
		switch {
		case state.Ended(job.Status.State):
			return txn.Refuse("JOB_ENDED", txn.JobSubject(job.Id), "job %d has ended already", job.Id)
		case c.MissedDeadline:
			return m.missDeadline(job)
		default:
			return m.cancel(c, job)
		}
	})
	result.HasMore = c.HasMore
	return result
}

func (m *Manager) cancel(c *logv1.CancelJobs, job *apiv1.Job) *apiv1.ErrorDetail {
	switch {
	case c.Notification != "":
		return m.Notices.Signal(c, job)
	case c.Complete:
		return m.giveBack(c, job)
	case c.Step != nil && c.Signal == 0:
		return m.cancelStep(job, *c.Step)
	case c.Signal == 0, c.Signal == records.SIGKILL && c.Step == nil && !c.BatchOnly && !c.Full:
		m.cancelJob(job)
		return nil
	default:
		return m.Notices.Signal(c, job)
	}
}

// giveBack ends an allocation whose user is done with it. One that does not run was not used: it is cancelled.
func (m *Manager) giveBack(c *logv1.CancelJobs, job *apiv1.Job) *apiv1.ErrorDetail {
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_ALLOCATION {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d ends with its program; only allocations (salloc) are given back: cancel it", job.Id)
	}
	attempt := m.State.Attempt(job.Id, job.Status.Attempt)
	if attempt == nil || attempt.State != records.AttemptRunning {
		m.cancelJob(job)
		return nil
	}
	end := outcome.Ending{Message: "given back by " + m.Caller().Name, Exit: outcome.Exit{Code: c.ExitCode, Signal: c.ExitSignal}}
	if end.Exit != (outcome.Exit{}) {
		end.Class = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
		if message := m.Attempts.DescribeOverTime(attempt); message != "" {
			end = outcome.Ending{Class: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, Message: message}
		}
	}
	if m.Notices.EndsAsPreempted(attempt, end.Class) {
		end.Class, end.Message = records.ClassPreemption, attempt.Notice.Sentence
	}
	m.Attempts.Finish(attempt, end)
	return nil
}

// cancelJob ends a job that has not ended. Repeating it changes nothing.
func (m *Manager) cancelJob(job *apiv1.Job) {
	message := fmt.Sprintf("cancelled by %s", m.Caller().Name)
	attempt := m.LastAttempt(job)
	if job.Status.State == records.JobPending {
		m.Devices.StopKeeping(attempt)
		m.ChangeJob(job, func(s *apiv1.JobStatus) {
			s.State, s.Reason, s.Sentence = records.JobCancelled, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, message
			s.CancelledBy, s.EndTime, s.Held, s.NotBefore, s.Ahead = m.Caller().Uid, m.Now(), 0, nil, false
		})
		return
	}
	if records.IsLive(attempt) {
		end := outcome.Ending{Class: apiv1.FailureClass_FAILURE_CLASS_CANCELLED, Message: message}
		if attempt.State == records.AttemptRunning {
			end.Exit.Signal = records.SIGTERM // What is ordered for its processes, as Slurm shows it.
		}
		m.Attempts.Finish(attempt, end)
		return
	}
	if attempt.FinalState != records.JobPending {
		return
	}
	// It would have been queued again: now it will not.
	next := state.CopyAttempt(m.Devices.StopKeeping(m.Failures.AbandonDiagnosis(attempt, "cancelled")))
	next.FinalState, next.Revision = records.JobCancelled, m.Revision
	m.State.PutAttempt(next)
	m.ChangeJob(m.State.Job(job.Id), func(s *apiv1.JobStatus) {
		s.Reason, s.Sentence = apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, message
		s.CancelledBy, s.EndTime, s.Held, s.NotBefore, s.Ahead = m.Caller().Uid, attempt.EndTime, 0, nil, false
	})
}

func (m *Manager) cancelStep(job *apiv1.Job, id uint32) *apiv1.ErrorDetail {
	step, refusal := m.CurrentStep(job, id)
	if refusal != nil {
		return refusal
	}
	if m.State.Level() >= level.OwnEvidence && !step.Ending {
		step = state.CopyStep(step)
		step.EndOrderTime = m.Now()
	}
	m.Attempts.OrderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, cmp.Or(m.Attempts.DescribeOverTime(m.LastAttempt(job)), "cancelled by "+m.Caller().Name))
	return nil
}

// missDeadline ends a job that waits and can't end before its deadline any more.
func (m *Manager) missDeadline(job *apiv1.Job) *apiv1.ErrorDetail {
	if by, has := state.StartBy(job); !has || m.Now().Seconds <= by {
		return txn.Refuse("DEADLINE_AHEAD", txn.JobSubject(job.Id), "job %d can still end before its deadline", job.Id)
	}
	m.Devices.StopKeeping(m.LastAttempt(job))
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		m.EndWaiting(s, records.JobDeadline, "it could not end before its deadline any more")
		s.Reason = apiv1.WaitReason_WAIT_REASON_DEADLINE
	})
	return nil
}
