package jobquery

import (
	"context"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// GetRoles returns the readiness and addresses of a job's roles, and can wait for a change.
func (s *Service) GetRoles(ctx context.Context, request *apiv1.GetRolesRequest) (*apiv1.GetRolesResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if view, err = s.archived.ViewWithJob(ctx, view, request.JobId); err != nil {
		return nil, err
	}
	job := jobview.VisibleJob(ctx, view, request.JobId)
	if job == nil {
		return nil, jobview.JobUnknown(request.JobId)
	}
	index := jobroles.Index(job.Spec, request.Name)
	if request.Name != "" && index < 0 {
		return nil, refuseUnknownRole(job, request.Name)
	}
	hasChanged := func(view *fsm.View) bool { return versionOfRoles(view, request) != request.SeenVersion }
	if request.WaitMs > 0 && !hasChanged(view) && !fsm.Ended(job.Status.State) {
		if view, err = s.waitStep(ctx, job.Id, request.WaitMs, view, hasChanged); err != nil {
			return nil, err
		}
		if job = jobview.VisibleJob(ctx, view, request.JobId); job == nil {
			return nil, jobview.JobUnknown(request.JobId)
		}
	}
	response := &apiv1.GetRolesResponse{
		Roles: rolestate.Describe(view, job), Attempt: job.Status.Attempt, Version: versionOfRoles(view, request), Revision: view.Revision(),
	}
	if index >= 0 {
		response.Roles = response.Roles[index : index+1]
	}
	return response, nil
}

// versionOfRoles packs the attempt, its state, the job's state and a counter of the roles' changes.
func versionOfRoles(view *fsm.View, request *apiv1.GetRolesRequest) uint64 {
	status := view.Job(request.JobId).GetStatus()
	attempt := view.Attempt(request.JobId, status.GetAttempt())
	changes := attempt.GetRoles().GetGeneration()
	if request.OnlyNewReplicas {
		changes = 0
		for _, role := range attempt.GetRoles().GetStates() {
			changes += role.NextId
		}
	}
	return uint64(status.GetAttempt())<<40 | uint64(status.GetState())<<35 | uint64(attempt.GetState())<<32 | uint64(changes)
}

func refuseUnknownRole(job *apiv1.Job, name string) error {
	remedy := "its roles are " + strings.Join(jobroles.Names(job.Spec), ", ")
	if len(job.Spec.Roles) == 0 {
		remedy = "it has no roles; declare one with --service or --ready"
	}
	return rpc.Refuse(connect.CodeNotFound, "ROLE_UNKNOWN", fmt.Sprintf("job %d", job.Id), fmt.Sprintf("job %d has no role %.100q: %s", job.Id, name, remedy))
}
