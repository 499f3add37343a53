package outcome

import (
	"github.com/muster-hpc/muster/fsm/internal/evaluations"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// doubtEvaluation cancels an evaluation that has succeeded, but may have read another save than it was told. It returns the attempt too.
func (m *Manager) doubtEvaluation(a *apiv1.Attempt, e Ending) (*apiv1.Attempt, Ending) {
	if e.Class != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return a, e
	}
	if evaluations.IsReplaced(m.View(), m.State.Job(a.JobId)) {
		a = m.NoteEvaluatedReplaced(a)
	}
	if a.EvaluatedReplaced {
		e.Class, e.Message = apiv1.FailureClass_FAILURE_CLASS_CANCELLED, evaluations.ReplacedMessage
	}
	return a, e
}

// NoteEvaluatedReplaced marks a running attempt, which may be nil, of an evaluation job. It returns the attempt.
func (m *Manager) NoteEvaluatedReplaced(a *apiv1.Attempt) *apiv1.Attempt {
	if a.GetState() != records.AttemptRunning || m.State.Job(a.JobId).Status.EvaluatedJobId == 0 {
		return a
	}
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.EvaluatedReplaced = true })
}
