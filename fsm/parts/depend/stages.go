package depend

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The conditions afterready and aftereval wait for a stage of one job that its state does not show. Commands cannot name them
// below level.JobRoles.

func isOnStage(c dependency.Condition) bool { return c.IsOnReadiness() || c.IsOnEvaluations() }

// namedJob returns the one record that a condition names, or nil.
func namedJob(v *state.View, c dependency.Condition) *apiv1.Job {
	if c.One {
		return v.Element(c.Job, c.Element)
	}
	return v.Job(c.Job)
}

// checkStage refuses a condition on a stage that its job does not have. Conditions of other kinds pass.
func checkStage(v *state.View, c dependency.Condition) *apiv1.ErrorDetail {
	if !isOnStage(c) {
		return nil
	}
	refuse := func(why string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("DEPENDENCY_INVALID", txn.JobSubject(c.Job), "%s cannot be met: job %d "+why, append([]any{c, c.Job}, args...)...)
	}
	other := namedJob(v, c)
	isStandIn := other != nil && other.Status.SubmitTime == nil
	switch {
	case !c.One && v.ArrayUse(c.Job) != (state.ArrayUse{}):
		return refuse("is an array. Name its elements, as %d_INDEX", c.Job)
	case other == nil || isStandIn:
		return refuse("never existed, or has ended and moved to the history. Remove the dependency, or use afterok")
	case c.IsOnReadiness() && !jobroles.HasService(other.Spec):
		return refuse("has no service. Submit it with --service, or use after:%d to wait for its start", c.Job)
	case c.IsOnEvaluations() && other.Spec.Evaluation == nil:
		return refuse("has no evaluations. Submit it with --evaluate, or use afterok")
	}
	return nil
}

// judgeStage is VerdictOn for afterready and aftereval.
func judgeStage(v *state.View, c dependency.Condition) verdict {
	other := namedJob(v, c)
	switch {
	case other == nil:
		return impossible
	case !state.Ended(other.Status.State) && c.IsOnReadiness() && other.Status.ServicesReady:
		return fulfilled
	case !state.Ended(other.Status.State):
		return Waiting
	case c.IsOnReadiness() || other.Status.State != records.JobCompleted:
		return impossible
	}
	return judgeEvaluations(v, other)
}

// judgeEvaluations wants one completed evaluation, because the waiting job would otherwise have nothing to choose from.
func judgeEvaluations(v *state.View, training *apiv1.Job) verdict {
	if hasActiveEvaluations(training) {
		return Waiting
	}
	result := impossible
	for _, c := range v.Ledger(training.Id) {
		switch job := v.Job(c.Evaluation.GetJobId()); {
		case job == nil:
		case !state.Ended(job.Status.State): // Its user has requeued it.
			return Waiting
		case job.Status.State == records.JobCompleted:
			result = fulfilled
		}
	}
	return result
}

func hasActiveEvaluations(training *apiv1.Job) bool {
	return len(training.Status.VerifiedCheckpoints.GetActiveJobIds()) > 0
}

// submitLastEvaluations lets a training that has just completed submit what is due, before a condition finds no evaluation active.
func (m *Manager) submitLastEvaluations(c dependency.Condition) {
	if !c.IsOnEvaluations() || c.Never {
		return
	}
	if training := namedJob(m.View(), c); training.GetStatus().GetState() == records.JobCompleted && !hasActiveEvaluations(training) {
		m.Budget.Spend(len(m.State.Ledger(training.Id)))
		m.Evaluations.FollowEvaluations(training)
	}
}

// reviewTrainingWaiters follows the end or the requeue of an evaluation, for the jobs that wait for its completed training.
func (m *Manager) reviewTrainingWaiters(change move, evaluation *apiv1.Job) {
	training := m.State.Job(evaluation.Status.EvaluatedJobId)
	if m.State.Level() < level.JobRoles || training.GetStatus().GetState() != records.JobCompleted || hasActiveEvaluations(training) {
		return
	}
	if wasRequeued := state.Ended(change.old.Status.State); wasRequeued {
		m.noteRequeued(training)
	}
	m.reviewWaiters(move{old: training, id: training.Id}, training)
}
