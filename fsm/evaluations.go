package fsm

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/evaluations"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// admitEvaluation refuses a training whose evaluation job would be refused now. options may be nil.
func (m *Machine) admitEvaluation(options *apiv1.EvaluationOptions, owner *apiv1.JobOwner) *apiv1.ErrorDetail {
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

// reviewEvaluations counts a job's new checkpoints, and submits the evaluations that are due.
func (m *Machine) reviewEvaluations(id uint32) {
	training := m.s.Job(id)
	if training == nil || m.s.Level() < level.Evaluations {
		return
	}
	if counts := evaluations.Review(m.tx(), evaluationQueue{m}, training); counts != nil {
		m.changeJob(m.s.Job(id), func(s *apiv1.JobStatus) { s.VerifiedCheckpoints = counts })
	}
}

// followEvaluations follows a job's change of state, if the job has evaluations or is one.
func (m *Machine) followEvaluations(job *apiv1.Job) {
	if job.Spec.Evaluation != nil {
		m.reviewEvaluations(job.Id)
	} else if training := job.Status.EvaluatedJobId; training != 0 {
		m.reviewEvaluations(training)
	}
}

// EvaluatedCheckpoint returns the checkpoint that an evaluation job is told to read, or nil.
func EvaluatedCheckpoint(v *View, job *apiv1.Job) *apiv1.Checkpoint {
	return evaluations.FindSubject(v, job)
}

// noteEvaluatedReplaced marks a running attempt, which may be nil, of an evaluation job. It returns the attempt.
func (m *Machine) noteEvaluatedReplaced(a *apiv1.Attempt) *apiv1.Attempt {
	if a.GetState() != attemptRunning || m.s.Job(a.JobId).Status.EvaluatedJobId == 0 {
		return a
	}
	return m.changeAttempt(a, func(a *apiv1.Attempt) { a.EvaluatedReplaced = true })
}

// doubtEvaluation cancels an evaluation that has succeeded, but may have read another save than it was told. It returns the attempt too.
func (m *Machine) doubtEvaluation(a *apiv1.Attempt, e ending) (*apiv1.Attempt, ending) {
	if e.class != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return a, e
	}
	if evaluations.IsReplaced(&m.s.View, m.s.Job(a.JobId)) {
		a = m.noteEvaluatedReplaced(a)
	}
	if a.EvaluatedReplaced {
		e.class, e.sentence = apiv1.FailureClass_FAILURE_CLASS_CANCELLED, evaluations.ReplacedMessage
	}
	return a, e
}

// evaluationQueue is an evaluations.Queue.
type evaluationQueue struct{ m *Machine }

// Submit acts as the training's owner, whoever has sent the command that is being applied.
func (q evaluationQueue) Submit(training *apiv1.Job, c *apiv1.Checkpoint) *apiv1.SubmitResult {
	m, cause := q.m, q.m.cmd
	m.cmd = &logv1.Command{Principal: records.OwnerOf(training)}
	defer func() { m.cmd = cause }()

	spec, refusal := evaluations.BuildSpec(m.tx(), training, c)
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
	q.m.changeJob(pending, func(s *apiv1.JobStatus) { q.m.endWaiting(s, jobCancelled, message) })
}
