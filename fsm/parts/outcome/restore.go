package outcome

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/publication"
)

// Outputs are stored by the controllers only, so a restore loses the newest ones. An attempt's first node remembers when the attempt
// published, and reports that with its end. An attempt with lost outputs does not complete its job, so no dependent gets outdated values.

// ReleaseAdvice ends the message of a job that is held after a restore.
const ReleaseAdvice = "; check its output, then release or cancel it"

// doubtEnding changes how an attempt from before an open restore ends, if it ends with its node or by an order that is lost. The
// attempt may have completed long ago, so the job is held, and no node is blamed.
func (m *Manager) doubtEnding(a *apiv1.Attempt, e Ending) Ending {
	restore := records.OpenRestore(m.View())
	outcomeUnknown := e.Class == records.ClassHardware || e.Class == records.ClassControlPlane || e.Class == records.ClassPreemption
	if restore == nil || a.Fence.Incarnation >= restore.Incarnation || a.StartTime == nil || !outcomeUnknown {
		return e
	}
	e.FaultNode = 0
	job := m.State.Job(a.JobId)
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return e // it cannot run again without its srun or salloc
	}
	e.Class = records.ClassRequeued
	e.Message = fmt.Sprintf("held after a restore: attempt %d has ended and its outcome is unknown%s", a.Number, ReleaseAdvice)
	m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Held, s.RestoreHold = records.HeldByUser, records.HoldStarted })
	return e
}

// doubtSuccess changes the successful end of an attempt with lost outputs. The job is held, or fails if it cannot be requeued.
func (m *Manager) doubtSuccess(a *apiv1.Attempt, e Ending) Ending {
	if !a.OutputsLost || e.Class != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return e
	}
	cause := fmt.Sprintf("attempt %d exited with code 0, but outputs that it published were lost", a.Number)
	job := m.State.Job(a.JobId)
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH || !job.Spec.Requeue {
		e.Class, e.Message = records.ClassHardware, cause+" in a restore"
		return e
	}
	e.Class, e.Message = records.ClassRequeued, "held after a restore: "+cause+"; release it to run it again, or cancel it"
	m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Held, s.RestoreHold = records.HeldByUser, records.HoldStarted })
	return e
}

// NoteLostOutputs marks a running attempt if its node has heard of publications that the state lacks.
func (m *Manager) NoteLostOutputs(a *apiv1.Attempt, heard []*apiv1.Revision) *apiv1.Attempt {
	if a.State != records.AttemptRunning || !publication.Lacks(a.Publications, heard) {
		return a
	}
	next := state.CopyAttempt(a)
	next.Revision, next.OutputsLost = m.Revision, true
	m.State.PutAttempt(next)
	return next
}

// EndedByLostOrder reports whether a step was ended by a preemption, requeue or cancellation that a rollback has lost. Its exit code then
// says nothing about the job, which has neither failed nor completed.
func (m *Manager) EndedByLostOrder(a *apiv1.Attempt, step *apiv1.Step, e *logv1.StepEnded) bool {
	survivedRollback := m.State.Rollback() != nil && a.Fence.Incarnation < m.State.Incarnation()
	if m.State.Level() < level.History || !survivedRollback || a.State != records.AttemptRunning {
		return false
	}
	if a.Notice != nil || step.Ending || e.TimeLimit || e.Deadline {
		return false
	}
	if e.GraceSignalled {
		return true
	}
	first, hasFirst := records.FirstStepID(m.State.Job(a.JobId).Spec.Kind)
	endedByItself := func(x *apiv1.TaskExit) bool { return !x.EndedBySupervisor || x.LaunchError != "" }
	return hasFirst && step.Id == first && len(e.Exits) > 0 && !slices.ContainsFunc(e.Exits, endedByItself)
}
