package jobquery

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/jobsteps"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
	"github.com/muster-hpc/muster/rpc/server/internal/restoregate"
)

// GetJob returns a job with its attempts and steps.
func (s *Service) GetJob(ctx context.Context, request *apiv1.GetJobRequest) (*apiv1.GetJobResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	id, err := findJobID(view, rpc.PrincipalOf(ctx), request)
	if err != nil {
		return nil, err
	}
	if view, err = s.archived.ViewWithJob(ctx, view, id); err != nil {
		return nil, err
	}
	if err := s.gate.CheckJob(ctx, view, id); err != nil {
		return nil, err
	}
	job := jobview.VisibleJob(ctx, view, id)
	if job == nil {
		return nil, jobview.JobUnknown(id)
	}
	viewer := jobview.ViewerOf(ctx, view)
	response := &apiv1.GetJobResponse{Job: viewer.Job(privacy.Job(view, rpc.PrincipalOf(ctx), presentPriorities(view)(job))), Info: s.core.ReadInfo(view)}
	for attempt := range view.Attempts(job.Id) {
		response.Attempts = append(response.Attempts, viewer.Attempt(privacy.Attempt(view, rpc.PrincipalOf(ctx), job, attempt)))
	}
	for step := range view.Steps(job.Id) {
		response.Steps = append(response.Steps, privacy.Step(view, rpc.PrincipalOf(ctx), job, step))
	}
	if attempt := view.Attempt(job.Id, job.Status.Attempt); attempt != nil {
		response.Shares = jobview.NodeShares(view, attempt.Placement)
	}
	response.Protection = privacy.Protection(view, rpc.PrincipalOf(ctx), job)
	return response, nil
}

// GetStep returns a step, and can wait for its beginning and for its end.
func (s *Service) GetStep(ctx context.Context, request *apiv1.GetStepRequest) (*apiv1.GetStepResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if view, err = s.archived.ViewWithJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	if err := s.gate.CheckStep(ctx, view, request); err != nil {
		return nil, err
	}
	find := func(view *fsm.View) (*apiv1.Step, error) {
		job := jobview.VisibleJob(ctx, view, request.JobId)
		if job == nil {
			return nil, jobview.JobUnknown(request.JobId)
		}
		step := jobview.FindStep(view, request.JobId, request.Attempt, request.StepId)
		if step == nil {
			return nil, jobview.StepUnknown(request.JobId, request.StepId)
		}
		return privacy.Step(view, rpc.PrincipalOf(ctx), job, step), nil
	}
	if request.WaitBeginMs > 0 && !fsm.Ended(view.Job(request.JobId).GetStatus().GetState()) {
		begun := func(view *fsm.View) bool {
			job := jobview.VisibleJob(ctx, view, request.JobId)
			return job == nil || fsm.Ended(job.Status.State) || jobview.FindStep(view, request.JobId, request.Attempt, request.StepId) != nil
		}
		if view, err = s.waitStep(ctx, request.JobId, request.WaitBeginMs, view, begun); err != nil {
			return nil, err
		}
	}
	step, err := find(view)
	if err != nil {
		return nil, err
	}
	isAwaited := func(step *apiv1.Step) bool { return isSettled(step) || request.AwaitStart && !isPlacing(step) }
	if request.WaitEndMs > 0 && !isAwaited(step) {
		more := noticed(request.SeenNotice)
		over := func(view *fsm.View) bool {
			step := jobview.FindStep(view, request.JobId, request.Attempt, request.StepId)
			return step == nil || isAwaited(step) || more(view, step)
		}
		if view, err = s.waitStep(ctx, request.JobId, request.WaitEndMs, view, over); err != nil {
			return nil, err
		}
		if step, err = find(view); err != nil {
			return nil, err
		}
	}
	response := &apiv1.GetStepResponse{Step: step, TreeWidth: jobview.TreeWidth(view), Info: s.core.ReadInfo(view), Notice: notice(view, step)}
	if !request.AwaitStart || !isPlacing(step) {
		response.Shares = jobview.StepShares(view, step)
	}
	return response, nil
}

// isPlacing reports whether a step's nodes may still be replaced.
func isPlacing(step *apiv1.Step) bool {
	return step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending
}

// isSettled reports whether a step has ended, and is not still being diagnosed.
func isSettled(step *apiv1.Step) bool {
	return fsm.StepEnded(step.State) && step.Diagnosis.GetDeadline() == nil
}

// waitStep returns the newest view when it is as awaited or the time in milliseconds is over; an error when this controller
// leaves. A later view than the one that the caller's consistency demanded satisfies it as well.
func (s *Service) waitStep(ctx context.Context, job, ms uint32, view *fsm.View, awaited func(*fsm.View) bool) (*fsm.View, error) {
	timer := newTimer(ms)
	defer timer.Stop()
	changed, done := s.hub.Job(job)
	defer done()
	for {
		if now := s.core.Replica.View(); records.CompareRevisions(now.Revision(), view.Revision()) > 0 {
			view = now
		}
		if awaited(view) {
			return view, nil
		}
		select {
		case <-changed:
		case <-timer.C:
			return view, nil
		case <-s.core.Serving.Done():
			return nil, s.core.RefuseAsLeaving()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// GetOutputs returns what a job published, to its user and to operators.
func (s *Service) GetOutputs(ctx context.Context, request *apiv1.GetOutputsRequest) (*apiv1.GetOutputsResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if err := restoregate.CheckLostJobs(view, request.JobId); err != nil {
		return nil, err
	}
	if view, err = s.archived.ViewWithJobOrElement(ctx, view, request.JobId, request.ArrayIndex); err != nil {
		return nil, err
	}
	job := jobview.VisibleJob(ctx, view, request.JobId)
	if request.ArrayIndex != nil {
		job = view.Element(request.JobId, *request.ArrayIndex)
	} else if job != nil && job.Status.ArrayJobId == job.Id {
		return nil, intake.Malformed("array_index", "job %d is an array, and each element publishes its own results: name one, for example %d_%d",
			job.Id, job.Id, state.Elements(job).First())
	}
	if job == nil || !jobview.ViewerOf(ctx, view).Sees(job) {
		return nil, jobview.JobOrElementUnknown(request.JobId, request.ArrayIndex)
	}
	if refusal := access.CheckJobHost(view, rpc.PrincipalOf(ctx), job); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	if principal := rpc.PrincipalOf(ctx); !access.MayReadJobData(view, principal, job) {
		return nil, rpc.Refuse(connect.CodePermissionDenied, "PERMISSION_DENIED", fmt.Sprintf("job %d", job.Id), fmt.Sprintf(
			"%s may not see the outputs of job %d: it belongs to %s", rpc.Caller(principal), job.Id, job.Owner.GetUser()))
	}
	response := &apiv1.GetOutputsResponse{Info: s.core.ReadInfo(view)}
	sha := job.Status.OutputsBlob
	for attempt := range view.Attempts(job.Id) { // The last one that published this: the job may run once more.
		if sha != "" && attempt.OutputsBlob == sha {
			response.Attempt = attempt.Number
		}
	}
	if !fsm.Ended(job.Status.State) && request.Unfinished {
		if attempt := view.Attempt(job.Id, job.Status.Attempt); attempt != nil && attempt.OutputsBlob != "" {
			sha, response.Attempt = attempt.OutputsBlob, attempt.Number
		}
	}
	blob, err := s.archived.FindBlob(ctx, view, sha)
	if err != nil {
		return nil, err
	}
	response.Json = blob.GetData()
	return response, nil
}

// jobDetailService is queryv1connect.JobDetailServiceHandler.
type jobDetailService struct{ jobs *Service }

// GetJobDetail is GetJob with a bound on the steps.
func (s jobDetailService) GetJobDetail(ctx context.Context, request *queryv1.GetJobDetailRequest) (*queryv1.GetJobDetailResponse, error) {
	record, err := s.jobs.GetJob(ctx, &apiv1.GetJobRequest{JobId: request.JobId, Read: request.Read})
	if err != nil {
		return nil, err
	}
	return jobsteps.Bound(record, request.StepsAttempt), nil
}

// presentPriorities returns what gives waiting jobs the priority that they have now: the state keeps the part of it that does not move.
func presentPriorities(view *fsm.View) func(*apiv1.Job) *apiv1.Job {
	if !priority.Weighed(view.Settings()) {
		return func(job *apiv1.Job) *apiv1.Job { return job }
	}
	var scale *priority.Scale
	return func(job *apiv1.Job) *apiv1.Job {
		if job.Status.GetState() != apiv1.JobState_JOB_STATE_PENDING {
			return job
		}
		if scale == nil {
			scale = priority.ScaleAt(view, nil, view.StateTime().Unix())
		}
		shown := state.CopyJob(job)
		shown.Status = state.CopyJobStatus(job.Status)
		shown.Status.Priority = scale.Of(job)
		return shown
	}
}

// findJobID returns the id that a request names, directly or by one of the caller's idempotency keys.
func findJobID(view *fsm.View, caller *apiv1.Principal, request *apiv1.GetJobRequest) (uint32, error) {
	key := request.IdempotencyKey
	if key == "" {
		return request.JobId, nil
	}
	if request.JobId != 0 {
		return 0, intake.Malformed("idempotency_key", "give a job id or an idempotency key, not both")
	}
	record := view.Entry(state.IdempotencyEntryKey(caller.GetUid(), key)).GetIdempotency()
	if record == nil || caller.GetKind() != apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
		return 0, rpc.Refuse(connect.CodeNotFound, "JOB_UNKNOWN", "idempotency_key",
			fmt.Sprintf("you have no job with the idempotency key %.256q; a key expires 7 days after its job ends", key))
	}
	return record.JobId, nil
}
