package jobquery

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/jobwait"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// Bounds of waiting; see docs/limits.md.
const (
	maxJobWait = 24 * time.Hour
	// waitRefresh is how often a wait asks the leader, so that it does not go on at a controller that was cut off.
	waitRefresh = 30 * time.Second
)

// waitService is apiv1connect.WaitServiceHandler.
type waitService struct{ *Service }

// WaitJob answers when the job has ended or the timeout has passed.
func (s waitService) WaitJob(ctx context.Context, request *apiv1.WaitJobRequest) (*apiv1.WaitJobResponse, error) {
	timeout := maxJobWait
	if request.TimeoutS != nil {
		timeout = min(time.Duration(*request.TimeoutS)*time.Second, maxJobWait)
	}
	until := time.Now().Add(timeout)
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	if err := s.gate.CheckJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	for time.Now().Before(until) {
		active := findActiveRecord(view, request)
		if active == nil || !access.MaySeeJob(view, rpc.PrincipalOf(ctx), active) {
			break
		}
		if view, err = s.awaitJobChange(ctx, view, active, min(time.Until(until), waitRefresh)); err != nil {
			return nil, err
		}
	}
	response, err := s.summarizeJob(ctx, view, request)
	if err != nil {
		return nil, err
	}
	response.Blocked = request.UntilBlocked && !response.GetEnded() && findActiveRecord(view, request) == nil
	return response, nil
}

// findActiveRecord returns a record that must end before the wait does, or nil.
func findActiveRecord(view *fsm.View, request *apiv1.WaitJobRequest) *apiv1.Job {
	isAwaited := func(job *apiv1.Job) bool {
		isBlocked := job.Status.Reason == apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED
		return !fsm.Ended(job.Status.State) && !(request.UntilBlocked && isBlocked)
	}
	job := view.Job(request.JobId)
	if request.ArrayIndex != nil {
		job = view.Element(request.JobId, *request.ArrayIndex)
	} else {
		for element := range view.ArrayRecords(request.JobId, true) {
			if isAwaited(element) {
				return element
			}
		}
	}
	if job == nil || !isAwaited(job) {
		return nil
	}
	return job
}

// awaitJobChange returns a view in which a job's record has changed. If that takes longer than the limit, it returns an up-to-date one.
func (s *Service) awaitJobChange(ctx context.Context, view *fsm.View, job *apiv1.Job, limit time.Duration) (*fsm.View, error) {
	hasChanged := func(view *fsm.View) bool {
		return records.CompareRevisions(view.Job(job.Id).GetRevision(), job.Revision) != 0
	}
	view, err := s.waitStep(ctx, job.Id, uint32(max(limit, 0).Milliseconds())+1, view, hasChanged)
	if err != nil {
		return nil, err
	}
	if err := s.core.RefuseIfQuarantined(apiv1connect.WaitServiceWaitJobProcedure); err != nil {
		return nil, err
	}
	if hasChanged(view) {
		return view, nil
	}
	return s.core.View(ctx, nil)
}

func (s *Service) summarizeJob(ctx context.Context, view *fsm.View, request *apiv1.WaitJobRequest) (*apiv1.WaitJobResponse, error) {
	caller := rpc.PrincipalOf(ctx)
	var summary jobwait.Summary
	isWholeArray := false
	add := func(job *apiv1.Job) {
		if access.MaySeeJob(view, caller, job) {
			summary.Add(job)
			isWholeArray = request.ArrayIndex == nil && job.Status.ArrayJobId == request.JobId
		}
	}
	if err := s.visitRecords(ctx, view, request.JobId, request.ArrayIndex, add); err != nil {
		return nil, err
	}
	response := summary.Response(isWholeArray)
	if response == nil {
		return nil, jobview.JobOrElementUnknown(request.JobId, request.ArrayIndex)
	}
	response.Job = jobview.ViewerOf(ctx, view).Job(privacy.Job(view, caller, presentPriorities(view)(response.Job)))
	return response, nil
}

// visitRecords visits the record of a job, all records of an array, or the record of one element, in the state and in the archive.
func (s *Service) visitRecords(ctx context.Context, view *fsm.View, id uint32, index *uint32, visit func(*apiv1.Job)) error {
	if index != nil {
		view, err := s.archived.ViewWithElement(ctx, view, id, *index)
		if err != nil {
			return err
		}
		if element := view.Element(id, *index); element != nil {
			visit(element)
		}
		return nil
	}
	if job := view.Job(id); job != nil && job.Status.ArrayJobId != id {
		visit(job)
		return nil
	}
	for element := range view.ArrayRecords(id, false) {
		visit(element)
	}
	if !archive.MayBeArchived(view, id) {
		return nil
	}
	query := store.Query{JobIDs: []uint32{id}, Elements: []store.Elements{store.WholeArray(id)}}
	return s.archived.Scan(ctx, view, query, func(record *logv1.ArchivedJob) bool {
		visit(record.Job)
		return true
	})
}
