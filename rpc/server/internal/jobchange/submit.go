package jobchange

import (
	"context"
	"fmt"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// submission is one job of a request on its way into a command.
type submission struct {
	index   int // in the request
	spec    *apiv1.JobSpec
	blobs   []*logv1.BlobContent
	refusal *apiv1.ErrorDetail
	// key is its idempotency key, if it has one. earlier is the answer if that key names a job already.
	key      *logv1.SubmissionKey
	earlier  *apiv1.SubmitResult
	warnings []string
}

// submit stores jobs durably. Order of events: look whether the request was answered before; ask the site's program;
// validate; store large blobs; propose.
func (s *Service) submit(ctx context.Context, request *apiv1.SubmitJobsRequest) (*apiv1.SubmitJobsResponse, error) {
	if len(request.Jobs) == 0 {
		return nil, intake.Malformed("jobs", "the request has no job")
	}
	if err := intake.CheckCount("jobs", len(request.Jobs), rpc.MaxJobsPerSubmit); err != nil {
		return nil, err
	}
	encoded, err := intake.Encode(request)
	if err != nil {
		return nil, err
	}
	if err := intake.CheckKnownIn(request, encoded); err != nil {
		return nil, err
	}
	ids, err := requestIDsOf(request)
	if err != nil {
		return nil, err
	}
	var command *logv1.Command
	if !request.ValidateOnly {
		if command, err = intake.StampEncoded(ctx, ids.command, encoded); err != nil {
			return nil, err
		}
	}
	view, err := s.core.RecentView(ctx)
	if err != nil {
		return nil, err
	}
	if caller := rpc.PrincipalOf(ctx); caller.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
		if view, err = s.recordGroups(ctx, view, caller.Uid, caller.Name); err != nil {
			return nil, err
		}
	}
	// What a view here refuses is looked at again in one that is certainly new: partitions and nodes may have come.
	newest := sync.OnceValues(func() (*fsm.View, error) { return s.core.View(ctx, nil) })
	// Nearly always the request as a whole has no control character; then its jobs need not be looked at one by one.
	printed := intake.CheckPrintableIn(request, encoded) == nil
	submissions := make([]*submission, len(request.Jobs))
	if request.ValidateOnly {
		return s.validate(ctx, view, newest, request, printed, ids)
	}
	refused := false
	var held heldBlobs
	for i, job := range request.Jobs {
		if submissions[i], err = s.prepareOnce(ctx, view, newest, i, job, printed, ids); err != nil {
			return nil, err
		}
		if err := s.holdBlobs(ctx, &held, command.Principal, submissions[i]); err != nil {
			return nil, err
		}
		refused = refused || submissions[i].refusal != nil
	}
	if refused && !ids.allKeyed && s.answered(ctx, command) {
		return nil, rpc.Refuse(connect.CodeAborted, "ANSWERED_BEFORE", request.RequestId,
			"this request was already executed, but part of it would be refused now: check your jobs instead of repeating it")
	}
	return s.store(ctx, command, submissions)
}

// validate says of each job what a submission would; nothing is proposed.
func (s *Service) validate(ctx context.Context, view *fsm.View, newest func() (*fsm.View, error), request *apiv1.SubmitJobsRequest,
	printed bool, ids requestIDs) (*apiv1.SubmitJobsResponse, error) {
	response := &apiv1.SubmitJobsResponse{Revision: view.Revision()}
	for i, job := range request.Jobs {
		sub, err := s.prepareOnce(ctx, view, newest, i, job, printed, ids)
		if err != nil {
			return nil, err
		}
		result := &apiv1.SubmitResult{Refusal: sub.refusal}
		if sub.earlier != nil {
			result = sub.earlier
		} else if sub.refusal == nil {
			s.dropArchivedDependencies(ctx, view, sub.spec)
			_, result.Warnings = admission.ValidateSpec(view, sub.spec, rpc.PrincipalOf(ctx))
		}
		response.Results = append(response.Results, sub.addWarnings(result))
	}
	return response, nil
}

// answered reports whether the cluster remembers an answer to this request.
func (s *Service) answered(ctx context.Context, command *logv1.Command) bool {
	view, err := s.core.View(ctx, nil)
	return err == nil && view.Request(intake.RequestKey(command.RequestId)) != nil
}

// prepare makes a job ready to be proposed, or refuses it. It writes into the job's specification: the request was stamped before.
// printed says that the job has no control character where none may be. An error means that neither could be found out.
func (s *Service) prepare(ctx context.Context, view *fsm.View, newest func() (*fsm.View, error), index int, job *apiv1.JobSubmission,
	printed bool) (*submission, error) {
	sub := &submission{index: index}
	refuse := func(err error) (*submission, error) {
		sub.refusal = intake.DetailOf(err, fmt.Sprintf("job %d of the request", index))
		return sub, nil
	}
	spec := job.Spec
	spec.Umask = jobUmask(job)
	spec.CommandLine = shortenCommandLine(spec.CommandLine)
	if program := view.Settings().GetSubmitHook(); program != "" {
		changed, err := s.runHook(ctx, program, hookQuestion{action: "submit", owner: rpc.PrincipalOf(ctx)}, spec)
		if err != nil {
			return refuse(err)
		}
		spec, printed = changed, false
	}
	if !printed {
		if err := intake.CheckPrintable(spec); err != nil {
			return refuse(err)
		}
	}
	if err := intake.CheckPatterns(spec.Recovery); err != nil {
		return refuse(err)
	}
	if err := completePolicy(view, spec); err != nil {
		return refuse(err)
	}
	blobs := []struct {
		name    string
		content []byte
		limit   int
		blob    func(*apiv1.JobSpec) *string
	}{
		{"script", job.Script, rpc.MaxScriptBytes, func(s *apiv1.JobSpec) *string { return &s.ScriptBlob }},
		{"environment", job.Environment, rpc.MaxEnvironmentBytes, func(s *apiv1.JobSpec) *string { return &s.EnvironmentBlob }},
	}
	for _, b := range blobs {
		if len(b.content) == 0 {
			archived, err := s.resubmittedBlob(ctx, view, *b.blob(spec))
			if err != nil {
				return nil, err
			}
			b.content = archived
		}
		if len(b.content) == 0 {
			continue
		}
		if len(b.content) > b.limit {
			return refuse(tooLarge(b.name, len(b.content), b.limit))
		}
		content := blobOf(b.content)
		*b.blob(spec) = content.Sha256
		sub.blobs = append(sub.blobs, content)
	}
	spec.ScriptNamesCheckpoint = findCheckpointVariable(view, spec.ScriptBlob, sub.blobs)
	if earlier := spec.Checkpoint.GetFromJobId(); earlier != 0 {
		if err := s.RecallJob(ctx, earlier); err != nil {
			return nil, err
		}
	}
	if spec.Array != "" {
		spec.Array = intake.SortIndexes(spec.Array)
	}
	s.shareNodes(view, spec, rpc.PrincipalOf(ctx))
	sub.spec, sub.warnings = spec, append(sub.warnings, warnOfFewCPUs(view, spec)...)
	if s.checkSpec(ctx, view, spec) != nil {
		newer, err := newest()
		if err != nil {
			return nil, err
		}
		sub.refusal, view = s.checkSpec(ctx, newer, spec), newer
	}
	if warner, canWarn := s.control.(maintenanceWarner); canWarn && sub.refusal == nil && index < maxMaintenanceChecks {
		if warning := warner.WarnOfMaintenance(view, spec, rpc.PrincipalOf(ctx)); warning != "" {
			sub.warnings = append(sub.warnings, warning)
		}
	}
	return sub, nil
}

// PrepareTrial returns a specification as a submission would store it, or else the refusal of that submission.
func (s *Service) PrepareTrial(ctx context.Context, spec *apiv1.JobSpec) (*apiv1.JobSpec, *apiv1.ErrorDetail, error) {
	view, err := s.core.RecentView(ctx)
	if err != nil {
		return nil, nil, err
	}
	fitIntoReservation(view, rpc.PrincipalOf(ctx), spec)
	job, err := s.prepare(ctx, view, func() (*fsm.View, error) { return s.core.View(ctx, nil) }, 0, &apiv1.JobSubmission{Spec: spec}, false)
	if err != nil {
		return nil, nil, err
	}
	return job.spec, job.refusal, nil
}

// checkSpec says why a job is not taken; nil if it is. Each check looks closer than the one before, and relies on it.
func (s *Service) checkSpec(ctx context.Context, view *fsm.View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if refusal := s.checkDependencyAccess(ctx, view, spec.Dependencies); refusal != nil {
		return refusal
	}
	if refusal, _ := admission.ValidateSpec(view, spec, rpc.PrincipalOf(ctx)); refusal != nil {
		return refusal
	}
	if refusal := admission.CheckDeniedAccounts(view, spec, rpc.PrincipalOf(ctx)); refusal != nil {
		return refusal
	}
	if refusal := admission.CheckReach(view, spec); refusal != nil {
		return refusal
	}
	return s.control.CheckFit(view, spec, rpc.PrincipalOf(ctx))
}

// store proposes the submissions that were not refused, in as many commands as the size of a log entry demands.
func (s *Service) store(ctx context.Context, command *logv1.Command, all []*submission) (*apiv1.SubmitJobsResponse, error) {
	response := &apiv1.SubmitJobsResponse{Results: make([]*apiv1.SubmitResult, len(all))}
	var accepted []*submission
	for _, sub := range all {
		switch {
		case sub.earlier != nil:
			response.Results[sub.index] = sub.earlier
		case sub.refusal != nil:
			response.Results[sub.index] = &apiv1.SubmitResult{Refusal: sub.refusal}
		default:
			accepted = append(accepted, sub)
		}
	}
	if len(accepted) == 0 {
		response.Revision = s.core.Replica.View().Revision()
		return response, nil
	}
	for part, submissions := range split(accepted) {
		op := &logv1.SubmitJobs{Keys: keysOf(submissions)}
		blobs := map[string]*logv1.BlobContent{}
		size := 0
		for _, sub := range submissions {
			op.Specs = append(op.Specs, sub.spec)
			for _, blob := range sub.blobs {
				if isUploaded := blob.Data == nil; !isUploaded && blobs[blob.Sha256] == nil {
					blobs[blob.Sha256] = blob
					op.Blobs = append(op.Blobs, blob)
					size += len(blob.Data)
				}
			}
		}
		if size > maxInlineBlobs {
			if err := s.putBlobs(ctx, command.Principal, op.Blobs); err != nil {
				return nil, err
			}
			op.Blobs = nil
		}
		result, err := s.proposeWithLookup(ctx, partOf(command, part, &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: op}}))
		if err != nil {
			return nil, err
		}
		if result.Refusal != nil {
			return nil, rpc.FromDetail(result.Refusal)
		}
		if len(result.Submitted) != len(submissions) {
			return nil, rpc.Refuse(connect.CodeAborted, "ANSWERED_BEFORE", command.RequestId, fmt.Sprintf(
				"this request was already executed, with %d jobs instead of %d: check your jobs instead of repeating it",
				len(result.Submitted), len(submissions)))
		}
		for i, sub := range submissions {
			response.Results[sub.index] = sub.addWarnings(result.Submitted[i])
		}
		response.Revision = result.Revision
	}
	return response, nil
}

// submitWithTrace is submit within the span that a job's trace begins with.
func (s *Service) submitWithTrace(ctx context.Context, request *apiv1.SubmitJobsRequest) (*apiv1.SubmitJobsResponse, error) {
	if request.ValidateOnly {
		return s.submit(ctx, request)
	}
	trace := jobtrace.BeginSubmission(s.tracer, intake.CallersTrace(ctx))
	if trace == nil {
		return s.submit(ctx, request)
	}
	response, err := s.submit(core.WithSubmissionTrace(ctx, trace), request)
	failure := ""
	if err != nil {
		failure = errdetail.Sentence(err)
	}
	trace.End(rpc.PrincipalOf(ctx).GetName(), response.GetResults(), failure)
	return response, err
}
