package jobchange

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/jobinput"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// prepareWithEvaluation is completeAndPrepare for a job and for its evaluation job, if it has one. The evaluation passes
// the site's hook and the planner's check now, because Apply, which submits it later, can ask neither.
func (s *Service) prepareWithEvaluation(ctx context.Context, view *fsm.View, newest func() (*fsm.View, error), index int,
	job *apiv1.JobSubmission, printed bool) (*submission, error) {
	if job.Spec == nil || job.Evaluation == nil && job.Spec.Evaluation == nil {
		return s.completeAndPrepare(ctx, view, newest, index, job, "", printed)
	}
	options := cmp.Or(job.Spec.Evaluation, &apiv1.EvaluationOptions{})
	sent := cmp.Or(job.Evaluation, &apiv1.JobSubmission{Spec: options.Job})
	if err := jobinput.Normalize(sent); err != nil {
		return refusedSubmission(index, intake.Malformed("evaluation", "%v", err)), nil
	}
	if sent.Spec == nil || sent.Evaluation != nil || sent.IdempotencyKey != "" {
		const message = "an evaluation needs a script, and has neither an evaluation nor an idempotency key of its own"
		return refusedSubmission(index, intake.Malformed("evaluation", message)), nil
	}
	sent.Spec.WorkDir = cmp.Or(sent.Spec.WorkDir, job.Spec.WorkDir)
	evaluation, err := s.completeAndPrepare(ctx, view, newest, index, sent, s.findNamedAccount(ctx, view, job), printed)
	if err != nil {
		return nil, err
	}
	const prefix = "the evaluation job: "
	if refusal := evaluation.refusal; refusal != nil {
		evaluation.refusal = &apiv1.ErrorDetail{Reason: refusal.Reason, Subject: refusal.Subject, Sentence: prefix + refusal.Sentence}
		return evaluation, nil
	}
	options.Job, job.Spec.Evaluation = evaluation.spec, options
	training, err := s.completeAndPrepare(ctx, view, newest, index, job, "", printed)
	if err != nil {
		return nil, err
	}
	training.blobs = append(training.blobs, evaluation.blobs...)
	_, warnings := admission.ValidateSpec(view, evaluation.spec, rpc.PrincipalOf(ctx))
	for _, warning := range append(evaluation.warnings, warnings...) {
		training.warnings = append(training.warnings, prefix+warning)
	}
	return training, nil
}

// findNamedAccount returns the account that a training names in its request or its script; empty if it names none.
func (s *Service) findNamedAccount(ctx context.Context, view *fsm.View, training *apiv1.JobSubmission) string {
	draft := proto.CloneOf(training)
	// Without a job here, the script's --evaluate would be refused.
	draft.Spec.Evaluation = &apiv1.EvaluationOptions{Job: &apiv1.JobSpec{}}
	if _, err := s.completeJob(ctx, view, draft, ""); err != nil {
		return training.Spec.Account // The training itself is going to be refused with that error.
	}
	return draft.Spec.Account
}
