package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
)

// jobService is apiv1connect.JobServiceHandler.
type jobService struct{ *Server }

// SubmitJobs stores jobs durably.
func (s jobService) SubmitJobs(ctx context.Context, request *apiv1.SubmitJobsRequest) (*apiv1.SubmitJobsResponse, error) {
	// Apply refuses this too, but only after the submit hook has run, and never sees a request that is only validated.
	if refusal := fsm.CheckOperatorHost(s.replica.View(), rpc.PrincipalOf(ctx)); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	if err := awaitLostDependencies(s.replica.View(), request.Jobs); err != nil {
		return nil, err
	}
	return s.submitWithTrace(ctx, request)
}

// CancelJobs ends or signals the jobs that the filter selects.
func (s jobService) CancelJobs(ctx context.Context, request *apiv1.CancelJobsRequest) (*apiv1.CancelJobsResponse, error) {
	if err := known(request); err != nil {
		return nil, err
	}
	command, err := stamp(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if err := awaitLostJobs(s.replica.View(), request.Filter.GetJobIds()...); err != nil {
		return nil, err
	}
	jobs, err := s.selected(ctx, request.Filter)
	if err != nil {
		return nil, err
	}
	response := &apiv1.CancelJobsResponse{Revision: s.replica.View().Revision()}
	for part := 0; part == 0 || len(jobs.ids)+len(jobs.elements) > 0; part++ {
		n, m := min(len(jobs.ids), maxIDsPerCommand), 0
		if n < maxIDsPerCommand/2 {
			m = min(len(jobs.elements), entriesPerCommand)
		}
		result, err := s.propose(ctx, partOf(command, part, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{
			JobIds: jobs.ids[:n], Elements: jobs.elements[:m], Signal: request.Signal, BatchOnly: request.BatchOnly, Full: request.Full, Step: request.Step,
			Complete: request.Complete, ExitCode: request.ExitCode, ExitSignal: request.ExitSignal}}}), false)
		if err != nil {
			return nil, err
		}
		if result.Refusal != nil {
			return nil, rpc.FromDetail(result.Refusal)
		}
		response.JobIds = append(response.JobIds, result.JobIds...)
		response.Refusals = append(response.Refusals, result.Refusals...)
		response.Revision = result.Revision
		jobs.ids, jobs.elements = jobs.ids[n:], jobs.elements[m:]
	}
	s.explainArchived(ctx, response.Refusals)
	return response, nil
}

// selected resolves the filter of a CancelJobs. Jobs that are named are taken as they are, so that Apply says of each
// that is unknown or has ended; otherwise only active jobs count, and of a user who is no operator only the own ones.
func (s *Server) selected(ctx context.Context, filter *apiv1.JobFilter) (*chosen, error) {
	if proto.Size(filter) == 0 {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "EMPTY_FILTER", "filter",
			"an empty filter would match all jobs: name jobs, users, partitions, names or states")
	}
	if err := tooMany("job ids", len(filter.JobIds), maxNames); err != nil {
		return nil, err
	}
	if named := (&apiv1.JobFilter{JobIds: filter.JobIds, Elements: filter.Elements}); proto.Equal(named, filter) {
		return &chosen{ids: filter.JobIds, elements: elementsInOrder(filter.Elements)}, nil
	}
	view, err := s.view(ctx, nil)
	if err != nil {
		return nil, err
	}
	match, err := newMatcher(view, rpc.PrincipalOf(ctx), filter)
	if err != nil {
		return nil, err
	}
	match.present = true
	principal := rpc.PrincipalOf(ctx)
	everybodys := len(filter.JobIds)+len(filter.Elements) > 0 || fsm.IsOperator(view, principal)
	jobs := &chosen{}
	for job := range match.candidates(0) {
		isOwn := job.Owner.Uid == principal.Uid && fsm.IsInScope(view, principal, job.Spec.Account)
		// A coordinator reaches other users' jobs only by naming users or accounts.
		namesOthers := len(filter.Uids)+len(filter.Accounts) > 0
		if !fsm.Ended(job.Status.State) && match.job(job) && (everybodys || isOwn || (namesOthers && fsm.Coordinates(view, principal, job.Spec.Account))) {
			jobs.add(job, match)
		}
	}
	jobs.done()
	return jobs, nil
}

// UpdateJob holds, releases, requeues or changes jobs.
func (s jobService) UpdateJob(ctx context.Context, request *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error) {
	if err := tooMany("job ids", len(request.JobIds), maxIDsPerCommand); err != nil {
		return nil, err
	}
	if request.Change == nil {
		return nil, malformed("change", "the request specifies no change")
	}
	if _, throttle := request.Change.(*apiv1.UpdateJobRequest_ArrayThrottle); throttle && len(request.Elements) > 0 {
		return nil, malformed("elements", "the throttle applies to a whole array: name the array without an index")
	}
	command, err := accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if err := s.awaitUpdatedJobs(ctx, request); err != nil {
		return nil, err
	}
	if err := tooMany("lists of elements", len(request.Elements), maxIDsPerCommand); err != nil {
		return nil, err
	}
	ctx, cancel := deadline(ctx)
	defer cancel()
	if err := s.recallForRequeue(ctx, request); err != nil {
		return nil, err
	}
	op, review, err := s.reviewUpdate(ctx, request)
	if err != nil {
		return nil, err
	}
	command.Op = &logv1.Command_UpdateJobs{UpdateJobs: op}
	result, err := s.proposeWithLookup(ctx, command)
	if err != nil {
		return nil, err
	}
	if result.Refusal != nil {
		return nil, rpc.FromDetail(result.Refusal)
	}
	s.explainArchived(ctx, result.Refusals)
	return &apiv1.UpdateJobResponse{Refusals: append(review.refusals(result), result.Refusals...), Revision: result.Revision}, nil
}

// GetJob returns a job with its attempts and steps.
func (s jobService) GetJob(ctx context.Context, request *apiv1.GetJobRequest) (*apiv1.GetJobResponse, error) {
	view, err := s.view(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if view, err = s.viewWithJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	if err := s.awaitJobAdoption(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	job := visibleJob(ctx, view, request.JobId)
	if job == nil {
		return nil, jobUnknown(request.JobId)
	}
	viewer := viewerOf(ctx, view)
	response := &apiv1.GetJobResponse{Job: viewer.Job(presentPriorities(view)(job)), Info: s.info(view)}
	for attempt := range view.Attempts(job.Id) {
		response.Attempts = append(response.Attempts, viewer.Attempt(attempt))
	}
	for step := range view.Steps(job.Id) {
		response.Steps = append(response.Steps, privacy.Step(view, rpc.PrincipalOf(ctx), job, step))
	}
	if attempt := view.Attempt(job.Id, job.Status.Attempt); attempt != nil {
		response.Shares = shares(view, attempt.Placement)
	}
	return response, nil
}

func jobUnknown(id uint32) error {
	return rpc.Refuse(connect.CodeNotFound, "JOB_UNKNOWN", fmt.Sprintf("job %d", id),
		fmt.Sprintf("there is no job %d: it was never submitted, or it is older than the cluster's history", id))
}

// CreateStep creates a step in a running job, and returns when this controller sees it.
func (s jobService) CreateStep(ctx context.Context, request *apiv1.CreateStepRequest) (*apiv1.CreateStepResponse, error) {
	ctx, cancel := deadline(ctx)
	defer cancel()
	if request.Spec == nil {
		return nil, malformed("spec", "the request has no step specification")
	}
	if len(request.Environment) > rpc.MaxEnvironmentBytes {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonTooLarge, "environment", fmt.Sprintf(
			"the environment has %d bytes; the limit is %d bytes", len(request.Environment), rpc.MaxEnvironmentBytes))
	}
	command, err := accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if err := s.awaitAttemptAdoption(ctx, s.replica.View(), request.JobId, request.Attempt); err != nil {
		return nil, err
	}
	op := &logv1.CreateStep{JobId: request.JobId, Spec: proto.CloneOf(request.Spec), Attempt: request.Attempt}
	if op.Spec.Umask, err = s.stepUmask(ctx, request); err != nil {
		return nil, err
	}
	if len(request.Environment) > 0 {
		blob := blobOf(request.Environment)
		op.Spec.EnvironmentBlob = blob.Sha256
		if len(blob.Data) > maxInlineBlobs {
			if err := s.putBlobs(ctx, command.Principal, []*logv1.BlobContent{blob}); err != nil {
				return nil, err
			}
		} else {
			op.Blobs = append(op.Blobs, blob)
		}
	}
	command.Op = &logv1.Command_CreateStep{CreateStep: op}
	result, err := s.commit(ctx, command, false)
	if err != nil {
		return nil, err
	}
	view, err := s.viewAt(ctx, result.Revision)
	if err != nil {
		return nil, err
	}
	step := findStep(view, request.JobId, result.Attempt, result.StepId)
	if step == nil {
		return nil, stepUnknown(request.JobId, result.StepId)
	}
	return &apiv1.CreateStepResponse{Step: step, Shares: stepShares(view, step), Revision: result.Revision}, nil
}

// findStep returns a step; attempt 0 means the latest attempt that has it.
func findStep(view *fsm.View, job, attempt, id uint32) *apiv1.Step {
	if attempt != 0 {
		return view.Step(job, attempt, id)
	}
	j := view.Job(job)
	if j == nil {
		return nil
	}
	for n := j.Status.Attempt; n > 0; n-- {
		if step := view.Step(job, n, id); step != nil {
			return step
		}
	}
	return nil
}

func stepUnknown(job, step uint32) error {
	name := fmt.Sprintf("step %d.%d", job, step)
	if step == fsm.BatchStep {
		name = fmt.Sprintf("step %d.batch", job)
	}
	return rpc.Refuse(connect.CodeNotFound, "STEP_UNKNOWN", name, "there is no "+name)
}

// GetStep returns a step, and can wait for its beginning and for its end.
func (s jobService) GetStep(ctx context.Context, request *apiv1.GetStepRequest) (*apiv1.GetStepResponse, error) {
	view, err := s.view(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if view, err = s.viewWithJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	if err := s.awaitStepAdoption(ctx, view, request); err != nil {
		return nil, err
	}
	find := func(view *fsm.View) (*apiv1.Step, error) {
		job := visibleJob(ctx, view, request.JobId)
		if job == nil {
			return nil, jobUnknown(request.JobId)
		}
		step := findStep(view, request.JobId, request.Attempt, request.StepId)
		if step == nil {
			return nil, stepUnknown(request.JobId, request.StepId)
		}
		return privacy.Step(view, rpc.PrincipalOf(ctx), job, step), nil
	}
	if request.WaitBeginMs > 0 && !fsm.Ended(view.Job(request.JobId).GetStatus().GetState()) {
		begun := func(view *fsm.View) bool {
			job := visibleJob(ctx, view, request.JobId)
			return job == nil || fsm.Ended(job.Status.State) || findStep(view, request.JobId, request.Attempt, request.StepId) != nil
		}
		if view, err = s.waitStep(ctx, request.JobId, request.WaitBeginMs, view, begun); err != nil {
			return nil, err
		}
	}
	step, err := find(view)
	if err != nil {
		return nil, err
	}
	if request.WaitEndMs > 0 && !fsm.StepEnded(step.State) {
		more := noticed(request.SeenNotice)
		over := func(view *fsm.View) bool {
			step := findStep(view, request.JobId, request.Attempt, request.StepId)
			return step == nil || fsm.StepEnded(step.State) || more(view, step)
		}
		if view, err = s.waitStep(ctx, request.JobId, request.WaitEndMs, view, over); err != nil {
			return nil, err
		}
		if step, err = find(view); err != nil {
			return nil, err
		}
	}
	return &apiv1.GetStepResponse{Step: step, Shares: stepShares(view, step), Info: s.info(view), Notice: notice(view, step)}, nil
}

// waitStep returns the newest view when it is as awaited or the time in milliseconds is over; an error when this controller
// leaves. A later view than the one that the caller's consistency demanded satisfies it as well.
func (s *Server) waitStep(ctx context.Context, job, ms uint32, view *fsm.View, awaited func(*fsm.View) bool) (*fsm.View, error) {
	timer := newTimer(ms)
	defer timer.Stop()
	waiter, done := s.hub.job(job)
	defer done()
	for {
		if now := s.replica.View(); fsm.CompareRevisions(now.Revision(), view.Revision()) > 0 {
			view = now
		}
		if awaited(view) {
			return view, nil
		}
		select {
		case <-waiter.wake:
		case <-timer.C:
			return view, nil
		case <-s.serving.Done():
			return nil, s.leaving()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// stepShares lists where a step is, with the ranks there.
func stepShares(view *fsm.View, step *apiv1.Step) []*apiv1.NodeShare {
	list := shares(view, step.Placement)
	d, err := shape.ParseDistribution(step.Spec.GetTaskOptions().GetDistribution())
	if len(step.PartRanks) == 0 && (err != nil || d == shape.Distribution{}) {
		return list // by block: ranks follow the order
	}
	seen := map[uint32]int{} // shares of a node so far: it has one for each part
	i := 0
	for _, group := range step.Placement.GetGroups() {
		for _, number := range group.Nodes {
			if portions := shape.Portions(step, number); seen[number] < len(portions) {
				list[i].Ranks = foldRanks(portions[seen[number]].Ranks)
			}
			seen[number]++
			i++
		}
	}
	return list
}

func foldRanks(ranks []uint32) string {
	indexes := make([]int, len(ranks))
	for i, rank := range ranks {
		indexes[i] = int(rank)
	}
	return notation.FoldIndexes(indexes)
}

// shares lists a placement by node name, in rank order.
func shares(view *fsm.View, placement *apiv1.Placement) []*apiv1.NodeShare {
	var list []*apiv1.NodeShare
	for _, group := range placement.GetGroups() {
		cpus, gpus := notation.Mask(group.CpuMask).String(), notation.Mask(group.GpuMask).String()
		for _, number := range group.Nodes {
			share := &apiv1.NodeShare{Cpus: cpus, Gpus: gpus, MemoryMb: group.MemoryMb, Tasks: group.Tasks, Component: group.Component}
			if node := view.Node(number); node != nil {
				share.Node = node.Spec.GetName()
				share.AgentAddress, share.KeeperAddress = node.Spec.GetAgentAddress(), node.Spec.GetKeeperAddress()
				if first := notation.Mask(group.GpuMask).Devices(); len(first) > 0 && first[0] < len(node.Spec.GetGpus()) {
					share.GpuType = node.Spec.Gpus[first[0]].Type
				}
			}
			list = append(list, share)
		}
	}
	return list
}
