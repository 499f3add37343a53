package submit

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/evaluations"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// admitEvaluation refuses a training whose evaluation job would be refused now. options may be nil.
func (m *Manager) admitEvaluation(options *apiv1.EvaluationOptions, owner *apiv1.JobOwner) *apiv1.ErrorDetail {
	if options == nil {
		return nil
	}
	if options.Job == nil {
		return txn.Refuse("SPEC_INVALID", "evaluation", "the evaluation has no job; send its script in JobSubmission.evaluation")
	}
	job, _, refusal := m.admitJob(proto.CloneOf(options.Job), owner)
	if refusal != nil {
		return txn.Refuse(refusal.Reason, refusal.Subject, "the evaluation job: %s", refusal.Sentence)
	}
	// The caller's token may have fewer rights than the owner, as whom the later submissions are made.
	options.Job.Account, options.Job.Qos, options.Job.Nice = job.Spec.Account, job.Spec.Qos, job.Spec.Nice
	return nil
}

// ReviewEvaluations counts a job's new checkpoints, and submits the evaluations that are due.
func (m *Manager) ReviewEvaluations(id uint32) {
	training := m.State.Job(id)
	if training == nil || m.State.Level() < level.Evaluations {
		return
	}
	if counts := evaluations.Review(m.Tx, evaluationQueue{m}, training); counts != nil {
		m.ChangeJob(m.State.Job(id), func(s *apiv1.JobStatus) { s.VerifiedCheckpoints = counts })
	}
}

// FollowEvaluations follows a job's change of state, if the job has evaluations or is one.
func (m *Manager) FollowEvaluations(job *apiv1.Job) {
	if job.Spec.Evaluation != nil {
		m.ReviewEvaluations(job.Id)
	} else if training := job.Status.EvaluatedJobId; training != 0 {
		m.ReviewEvaluations(training)
	}
}

// EvaluatedCheckpoint returns the checkpoint that an evaluation job is told to read, or nil.
func EvaluatedCheckpoint(v *state.View, job *apiv1.Job) *apiv1.Checkpoint {
	return evaluations.FindSubject(v, job)
}

// evaluationQueue is an evaluations.Queue.
type evaluationQueue struct{ m *Manager }

// Submit acts as the training's owner, whoever has sent the command that is being applied.
func (q evaluationQueue) Submit(training *apiv1.Job, c *apiv1.Checkpoint) *apiv1.SubmitResult {
	m, cause := q.m, q.m.Command
	m.Command = &logv1.Command{Principal: records.OwnerOf(training)}
	defer func() { m.Command = cause }()

	spec, refusal := evaluations.BuildSpec(m.Tx, training, c)
	if refusal != nil {
		return &apiv1.SubmitResult{Refusal: refusal}
	}
	job, warnings, refusal := m.admitJob(spec, training.Owner)
	if refusal != nil {
		return &apiv1.SubmitResult{Refusal: refusal}
	}
	job.Status.EvaluatedJobId = training.Id
	return m.enqueueJob(job, warnings)
}

// Cancel ends a job that was never placed.
func (q evaluationQueue) Cancel(pending *apiv1.Job, message string) {
	q.m.ChangeJob(pending, func(s *apiv1.JobStatus) { q.m.EndWaiting(s, records.JobCancelled, message) })
}
