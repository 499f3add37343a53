package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"

	"github.com/muster-hpc/muster/fsm/state"
)

const (
	// maxSignals bounds the signals of one attempt, because the list is sent to every node.
	maxSignals = 1000
	// maxBeforeNotification keeps the texts in that list to 32 KiB.
	maxBeforeNotification = 32
	// maxExitCode is the highest exit code of a process.
	maxExitCode = 255
	sigkill     = 9
	sigterm     = 15
	sigcont     = 18
	// launchSignal is what Slurm shows as the signal of a job that could not be launched: its own number, beyond the kernel's use of it.
	launchSignal = 53
)

// overTime says that an attempt has reached its time limit; empty if it has not. Its srun or salloc hears of that first, and ends what it began.
func (m *Machine) overTime(a *apiv1.Attempt) string {
	limit := time.Duration(a.TimeLimitS) * time.Second
	if m.s.Level() < level.ElementSteps || a.State != attemptRunning || limit == 0 || suspension.Ran(a, m.s.StateTime()) < limit {
		return ""
	}
	return fmt.Sprintf("reached its time limit of %v", limit)
}

// cancelJobs ends or signals jobs, each by itself.
func (m *Machine) cancelJobs(c *logv1.CancelJobs) *logv1.Result {
	if c.Signal > bounds.MaxSignal {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "signal", "there is no signal %d", c.Signal))
	}
	if c.BatchOnly && c.Full {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "signal", "only the batch shell and all steps exclude each other"))
	}
	if c.Complete && (c.Signal != 0 || c.Step != nil || c.ExitCode > maxExitCode || c.ExitSignal > bounds.MaxSignal) {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "complete", "an allocation is given back as a whole, with an exit code up to %d and a signal up to %d", maxExitCode, bounds.MaxSignal))
	}
	if c.Notification != "" && (c.Signal != 0 || c.Complete || c.Full || len(c.Notification) > bounds.MaxNameBytes) {
		return txn.Refused(txn.Refuse("SIGNAL_INVALID", "notification", "a notification has at most %d bytes, and comes without a signal", bounds.MaxNameBytes))
	}
	if c.MissedDeadline && m.cmd.Principal.Kind != memberKind {
		return txn.Refused(txn.Refuse("PERMISSION_DENIED", "missed_deadline", "only controllers find out that deadlines are missed"))
	}
	all, refusals := m.targets(c.JobIds, c.Elements, true)
	if c.Step != nil && m.s.Level() >= level.ElementSteps {
		for i, id := range c.JobIds {
			all[i] = target{id: id, records: []uint32{id}}
		}
	}
	changed, more := m.each(all, func(job *apiv1.Job) *apiv1.ErrorDetail {
		switch {
		case state.Ended(job.Status.State):
			return txn.Refuse("JOB_ENDED", txn.JobSubject(job.Id), "job %d has ended already", job.Id)
		case c.MissedDeadline:
			return m.missDeadline(job)
		default:
			return m.cancel(c, job)
		}
	})
	return &logv1.Result{JobIds: changed, Refusals: append(refusals, more...)}
}

func (m *Machine) cancel(c *logv1.CancelJobs, job *apiv1.Job) *apiv1.ErrorDetail {
	switch {
	case c.Notification != "":
		return m.signal(c, job)
	case c.Complete:
		return m.giveBack(c, job)
	case c.Step != nil && c.Signal == 0:
		return m.cancelStep(job, *c.Step)
	case c.Signal == 0, c.Signal == sigkill && c.Step == nil && !c.BatchOnly && !c.Full:
		m.cancelJob(job)
		return nil
	default:
		return m.signal(c, job)
	}
}

// giveBack ends an allocation whose user is done with it. One that does not run was not used: it is cancelled.
func (m *Machine) giveBack(c *logv1.CancelJobs, job *apiv1.Job) *apiv1.ErrorDetail {
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_ALLOCATION {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d ends with its program; only allocations (salloc) are given back: cancel it", job.Id)
	}
	attempt := m.s.Attempt(job.Id, job.Status.Attempt)
	if attempt == nil || attempt.State != attemptRunning {
		m.cancelJob(job)
		return nil
	}
	end := ending{sentence: "given back by " + m.cmd.Principal.Name, exit: exit{code: c.ExitCode, signal: c.ExitSignal}}
	if end.exit != (exit{}) {
		end.class = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
		if sentence := m.overTime(attempt); sentence != "" {
			end = ending{class: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, sentence: sentence}
		}
	}
	if m.endsAsPreempted(attempt, end.class) {
		end.class, end.sentence = classPreemption, attempt.Notice.Sentence
	}
	m.finishAttempt(attempt, end)
	return nil
}

// cancelJob ends a job that has not ended. Repeating it changes nothing.
func (m *Machine) cancelJob(job *apiv1.Job) {
	sentence := fmt.Sprintf("cancelled by %s", m.cmd.Principal.Name)
	attempt := m.lastAttempt(job)
	if job.Status.State == jobPending {
		m.stopKeeping(attempt)
		m.changeJob(job, func(s *apiv1.JobStatus) {
			s.State, s.Reason, s.Sentence = jobCancelled, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, sentence
			s.CancelledBy, s.EndTime, s.Held, s.NotBefore, s.Ahead = m.cmd.Principal.Uid, m.now(), 0, nil, false
		})
		return
	}
	if records.IsLive(attempt) {
		end := ending{class: apiv1.FailureClass_FAILURE_CLASS_CANCELLED, sentence: sentence}
		if attempt.State == attemptRunning {
			end.exit.signal = sigterm // What is ordered for its processes, as Slurm shows it.
		}
		m.finishAttempt(attempt, end)
		return
	}
	if attempt.FinalState != jobPending {
		return
	}
	// It would have been queued again: now it will not.
	next := state.CopyAttempt(m.stopKeeping(m.abandonDiagnosis(attempt, "cancelled")))
	next.FinalState, next.Revision = jobCancelled, m.rev
	m.s.PutAttempt(next)
	m.changeJob(m.s.Job(job.Id), func(s *apiv1.JobStatus) {
		s.Reason, s.Sentence = apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, sentence
		s.CancelledBy, s.EndTime, s.Held, s.NotBefore, s.Ahead = m.cmd.Principal.Uid, attempt.EndTime, 0, nil, false
	})
}

func stepSubject(job, step uint32) string {
	if step == BatchStep {
		return fmt.Sprintf("step %d.batch", job)
	}
	return fmt.Sprintf("step %d.%d", job, step)
}

// currentStep returns a step of the job's current attempt that has not ended.
func (m *Machine) currentStep(job *apiv1.Job, id uint32) (*apiv1.Step, *apiv1.ErrorDetail) {
	step := m.s.Step(job.Id, job.Status.Attempt, id)
	if step == nil {
		return nil, txn.Refuse("STEP_UNKNOWN", stepSubject(job.Id, id), "job %d has no %s now", job.Id, stepSubject(job.Id, id))
	}
	if state.StepEnded(step.State) {
		return nil, txn.Refuse("STEP_ENDED", stepSubject(job.Id, id), "%s has ended already", stepSubject(job.Id, id))
	}
	return step, nil
}

func (m *Machine) cancelStep(job *apiv1.Job, id uint32) *apiv1.ErrorDetail {
	step, refusal := m.currentStep(job, id)
	if refusal != nil {
		return refusal
	}
	if m.s.Level() >= level.OwnEvidence && !step.Ending {
		step = state.CopyStep(step)
		step.EndOrderTime = m.now()
	}
	m.orderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, cmp.Or(m.overTime(m.lastAttempt(job)), "cancelled by "+m.cmd.Principal.Name))
	return nil
}

// signal orders a signal on every node of the running attempt.
func (m *Machine) signal(c *logv1.CancelJobs, job *apiv1.Job) *apiv1.ErrorDetail {
	attempt := m.s.Attempt(job.Id, job.Status.Attempt)
	if attempt == nil || attempt.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d does not run; only running jobs can be signalled", job.Id)
	}
	if suspension.Holds(attempt.Suspension) && c.Signal == sigcont {
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d is %s; no signal lets it go on sooner", job.Id, job.Status.Sentence)
	}
	if c.BatchOnly && job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return txn.Refuse("JOB_NOT_BATCH", txn.JobSubject(job.Id), "job %d has no batch script to signal", job.Id)
	}
	if c.Step != nil {
		if _, refusal := m.currentStep(job, *c.Step); refusal != nil {
			return refusal
		}
	}
	if len(attempt.Signals) >= maxSignals {
		return txn.Refuse("SIGNALS_TOO_MANY", txn.JobSubject(job.Id), "job %d has been sent %d signals in this attempt; no more are kept", job.Id, maxSignals)
	}
	if c.Notification != "" && len(attempt.Signals) >= maxBeforeNotification {
		return txn.Refuse("SIGNALS_TOO_MANY", txn.JobSubject(job.Id), "job %d has had %d signals and notifications in this attempt; it gets no more notifications",
			job.Id, maxBeforeNotification)
	}
	next := state.CopyAttempt(attempt)
	next.Revision = m.rev
	notifiesScript := c.Notification != "" && c.Step == nil && job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH
	order := &apiv1.SignalOrder{
		Ordinal: uint32(len(attempt.Signals)) + 1, Signal: c.Signal, Step: c.Step, BatchOnly: c.BatchOnly || notifiesScript, Full: c.Full,
		Notification: c.Notification,
	}
	if m.s.Level() >= level.FinishedRuns && c.Notification == "" {
		order.Time = m.now()
	}
	next.Signals = append(slices.Clone(attempt.Signals), order)
	m.s.PutAttempt(next)
	m.touchPlacement(next.Placement)
	if c.Notification != "" && job.Spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION && m.s.Level() >= level.SlurmRecords {
		m.changeJob(job, func(*apiv1.JobStatus) {}) // salloc watches the job.
	}
	return nil
}
