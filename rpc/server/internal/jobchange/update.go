package jobchange

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/parts/updates"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// updateReview puts the jobs of one UpdateJob through the checks of a submission. It checks what Apply does not: the submit hook,
// features, room in reservations and the planner's verdict.
type updateReview struct {
	service *Service
	view    *fsm.View
	request *apiv1.UpdateJobRequest
	caller  *apiv1.Principal
	// verdicts spares repeating the checks for records that are alike, as those of an array are.
	verdicts map[verdictKey]*apiv1.ErrorDetail
	// topNice is the result of updates.TopNice. Apply refuses a top across queues, so one value serves the request.
	topNice *int32
	refused []refusedTarget
}

type verdictKey struct {
	hook bool
	uid  uint32
	spec [sha256.Size]byte
}

type refusedTarget struct {
	id      uint32
	refusal *apiv1.ErrorDetail
}

// reviewUpdate returns the operation for the jobs of a request that pass, and the review with the refusals of the others.
func (s *Service) reviewUpdate(ctx context.Context, request *apiv1.UpdateJobRequest) (*logv1.UpdateJobs, *updateReview, error) {
	view, err := s.core.View(ctx, nil)
	if err == nil && changesFit(request) {
		view, err = s.recordOwnersGroups(ctx, view, request)
	}
	if err == nil {
		request, err = s.uploadRestart(ctx, view, request)
	}
	if err == nil {
		request, err = completeRestartPolicy(view, request)
	}
	if err != nil {
		return nil, nil, err
	}
	r := &updateReview{service: s, view: view, request: request, caller: rpc.PrincipalOf(ctx), verdicts: map[verdictKey]*apiv1.ErrorDetail{}}
	passed := proto.CloneOf(request)
	passed.RequestId = ""
	passed.JobIds = slices.DeleteFunc(passed.JobIds, func(id uint32) bool {
		return !r.passes(ctx, id, updates.ChangedRecords(view, request, id))
	})
	passed.Elements = slices.DeleteFunc(intake.SortElements(passed.Elements), func(e *apiv1.ArrayElements) bool {
		return !r.passes(ctx, e.JobId, updates.ChangedElements(view, request, e))
	})
	if request.GetTop() && len(r.refused) > 0 { // the order is set for all jobs or for none
		passed.JobIds, passed.Elements = nil, nil
	}
	op := &logv1.UpdateJobs{Request: passed}
	// Apply repeats neither the hook's nor the planner's verdict. HookSaw makes it refuse a job that another such update changed meanwhile.
	askedHook := view.Settings().GetSubmitHook() != "" && !stopsJobs(request)
	if askedHook || changesFit(request) {
		op.HookSaw = view.Revision()
	}
	return op, r, nil
}

// changesFit reports whether a request changes which nodes a job needs or may use.
func changesFit(request *apiv1.UpdateJobRequest) bool {
	switch request.Change.(type) {
	case *apiv1.UpdateJobRequest_Resources, *apiv1.UpdateJobRequest_Partition, *apiv1.UpdateJobRequest_Reservation,
		*apiv1.UpdateJobRequest_Resize, *apiv1.UpdateJobRequest_Replace, *apiv1.UpdateJobRequest_Restart:
		return true
	default:
		return false
	}
}

// stopsJobs reports whether a request holds, suspends or resumes jobs, about which the hook is not asked.
func stopsJobs(request *apiv1.UpdateJobRequest) bool {
	_, suspends := request.Change.(*apiv1.UpdateJobRequest_Suspend)
	return suspends || request.GetHold()
}

// refusals returns the review's refusals. A repeated request gets its first result, so jobs that were changed then are left out.
func (r *updateReview) refusals(result *logv1.Result) []*apiv1.ErrorDetail {
	var all []*apiv1.ErrorDetail
	for _, target := range r.refused {
		if !result.RepeatedRequest || !slices.Contains(result.JobIds, target.id) {
			all = append(all, target.refusal)
		}
	}
	return all
}

// passes checks the records behind one name in the request. If one record of an array fails, none of them is changed.
func (r *updateReview) passes(ctx context.Context, id uint32, records []*apiv1.Job) bool {
	var refusal *apiv1.ErrorDetail
	if id >= r.view.NextJobID() { // it could be submitted before the update is applied
		refusal = &apiv1.ErrorDetail{Reason: "JOB_UNKNOWN", Subject: fmt.Sprintf("job %d", id), Sentence: fmt.Sprintf("job %d does not exist", id)}
	}
	for i := 0; i < len(records) && refusal == nil; i++ {
		refusal = r.check(ctx, updates.JobChange{View: r.view, Job: records[i], Request: r.request, Caller: r.caller})
	}
	if refusal != nil {
		r.refused = append(r.refused, refusedTarget{id, refusal})
	}
	return refusal == nil
}

func (r *updateReview) check(ctx context.Context, change updates.JobChange) *apiv1.ErrorDetail {
	if !change.Permitted() { // Apply refuses strangers
		return nil
	}
	if refusal := r.service.verifyRollback(ctx, change); refusal != nil {
		return refusal
	}
	after := change.After()
	if after == nil {
		return nil
	}
	if refusal := change.CheckRename(); refusal != nil {
		return refusal
	}
	if r.request.GetTop() {
		if r.topNice == nil {
			nice, refusal := updates.TopNice(r.view, change.Job)
			if refusal != nil {
				return refusal
			}
			r.topNice = &nice
		}
		after.Nice = *r.topNice
	}
	asOwner := rpc.WithPrincipal(ctx, change.Owner())
	if spec := change.Resubmission(); spec != nil {
		refusal := r.once(false, change.Job, spec, func() *apiv1.ErrorDetail { return r.service.checkSpec(asOwner, r.view, spec) })
		// Apply decides which limits bind an operator.
		exempt := refusal.GetReason() == "LIMIT_EXCEEDED" && access.IsOperator(r.view, r.caller)
		if refusal != nil && !exempt {
			return refusal
		}
	}
	if r.view.Settings().GetSubmitHook() == "" {
		return nil
	}
	return r.once(true, change.Job, after, func() *apiv1.ErrorDetail { return r.service.askHookAboutChange(ctx, change, after) })
}

// once returns the verdict of check, which it calls once for equal specifications of one owner.
func (r *updateReview) once(hook bool, job *apiv1.Job, spec *apiv1.JobSpec, check func() *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	encoded, err := intake.Encode(spec)
	if err != nil {
		return intake.DetailOf(err, fmt.Sprintf("job %d", job.Id))
	}
	key := verdictKey{hook, job.Owner.Uid, sha256.Sum256(encoded)}
	verdict, known := r.verdicts[key]
	if !known {
		verdict = check()
		r.verdicts[key] = verdict
	}
	return verdict
}
