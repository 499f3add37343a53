package jobchange

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/requests"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/budget"
	"github.com/muster-hpc/muster/rpc/internal/jobinput"
	"github.com/muster-hpc/muster/rpc/requestid"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// requestIDs are the ids of one submission.
type requestIDs struct {
	// caller is the same in every retry of the request. command is the id under which Apply remembers the answer.
	caller, command string
	// allKeyed is set if every job has an idempotency key. The keys then make retries safe, and the command gets an id of its own,
	// so that jobs which exist already can be left out of it.
	allKeyed bool
	// validateOnly is set if nothing will be proposed.
	validateOnly bool
}

func requestIDsOf(request *apiv1.SubmitJobsRequest) (requestIDs, error) {
	keys, err := jobinput.CountKeys(request.Jobs, requests.MaxIdempotencyKeyBytes)
	if err != nil {
		return requestIDs{}, intake.Malformed("idempotency_key", "%v", err)
	}
	if keys < len(request.Jobs) {
		return requestIDs{caller: request.RequestId, command: request.RequestId, validateOnly: request.ValidateOnly}, nil
	}
	if request.RequestId != "" && !request.ValidateOnly {
		if err := intake.CheckRequestID(request.RequestId); err != nil {
			return requestIDs{}, err
		}
	}
	own := requestid.New()
	return requestIDs{caller: cmp.Or(request.RequestId, own), command: own, allKeyed: true}, nil
}

// prepareOnce is prepare for a job as the caller sent it. A job that its idempotency key names already is returned even if it would
// be refused now: its dependency may have ended, or its partition may be gone.
func (s *Service) prepareOnce(ctx context.Context, view *fsm.View, newest func() (*fsm.View, error), index int, job *apiv1.JobSubmission,
	printed bool, ids requestIDs) (*submission, error) {
	if err := jobinput.Normalize(job); err != nil {
		return refusedSubmission(index, intake.Malformed("script", "%v", err)), nil
	}
	if job.IdempotencyKey == "" || job.Spec == nil {
		return s.prepareWithEvaluation(ctx, view, newest, index, job, printed)
	}
	key, err := jobinput.Key(job, ids.caller)
	if err != nil {
		return nil, err
	}
	uid := rpc.PrincipalOf(ctx).Uid
	if earlier := requests.RecallSubmission(view, uid, key); earlier != nil && (ids.allKeyed || ids.validateOnly) {
		return &submission{index: index, earlier: earlier}, nil
	}
	sub, err := s.prepareWithEvaluation(ctx, view, newest, index, job, printed)
	if err != nil {
		return nil, err
	}
	sub.key = key
	if sub.refusal == nil {
		return sub, nil
	}
	newer, err := newest()
	if err != nil {
		return nil, err
	}
	if earlier := requests.RecallSubmission(newer, uid, key); earlier != nil {
		return &submission{index: index, earlier: earlier}, nil
	}
	return sub, nil
}

// completeAndPrepare gives a job that names no account the inherited one, which may be empty.
func (s *Service) completeAndPrepare(ctx context.Context, view *fsm.View, newest func() (*fsm.View, error), index int,
	job *apiv1.JobSubmission, inheritedAccount string, printed bool) (*submission, error) {
	if job.Spec == nil {
		return refusedSubmission(index, intake.Malformed("spec", "job %d of the request has no specification and no script", index)), nil
	}
	// The request outlives this call, so it keeps what was sent, and no copy of an upload.
	spec, script, environment := job.Spec, job.Script, job.Environment
	defer func() { job.Spec, job.Script, job.Environment = spec, script, environment }()
	sent := len(job.Script) + len(job.Environment)
	warnings, err := s.completeJob(ctx, view, job, inheritedAccount)
	if err != nil {
		return refusedSubmission(index, err), nil
	}
	sub, err := s.prepare(ctx, view, newest, index, job, printed && !job.GetApplyDirectives() && inheritedAccount == "")
	if err != nil {
		return nil, err
	}
	sub.warnings = append(warnings, sub.warnings...)
	return sub, chargeExpansion(ctx, sent, job, sub)
}

// chargeExpansion charges the request's budget for what a job holds beyond the bytes that were sent: it may name uploads by their
// hashes, and get a copy of each.
func chargeExpansion(ctx context.Context, sent int, job *apiv1.JobSubmission, sub *submission) error {
	stored := 0
	for _, blob := range sub.blobs {
		stored += len(blob.Data)
	}
	held := max(stored, len(job.Script)+len(job.Environment))
	return budget.ClaimOf(ctx).Charge(max(0, held-sent))
}

func refusedSubmission(index int, err error) *submission {
	return &submission{index: index, refusal: intake.DetailOf(err, fmt.Sprintf("job %d of the request", index))}
}

// keysOf returns SubmitJobs.keys for some submissions.
func keysOf(submissions []*submission) []*logv1.SubmissionKey {
	if !slices.ContainsFunc(submissions, func(sub *submission) bool { return sub.key != nil }) {
		return nil
	}
	keys := make([]*logv1.SubmissionKey, len(submissions))
	for i, sub := range submissions {
		keys[i] = cmp.Or(sub.key, &logv1.SubmissionKey{})
	}
	return keys
}

// addWarnings adds the server's own warnings to the result of a job that was accepted.
func (sub *submission) addWarnings(result *apiv1.SubmitResult) *apiv1.SubmitResult {
	if result.Refusal == nil {
		result.Warnings = append(result.Warnings, sub.warnings...)
	}
	return result
}
