package jobdetail

import (
	"context"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func (c *fakeAPI) GetRoles(context.Context, *apiv1.GetRolesRequest) (*apiv1.GetRolesResponse, error) {
	return &apiv1.GetRolesResponse{Roles: []*apiv1.RoleStatus{
		{Name: "rollout", Service: true, Wanted: 3, Ready: 2, Restarts: 41, Message: "replica 1: <b>refused"},
	}}, nil
}

func TestRolesAreShownWithTheirReadinessAndRestarts(t *testing.T) {
	c := longRun()
	c.job.Job.Spec.Roles = []*apiv1.JobRole{{Name: "rollout", Service: true}}
	mustContain(t, c.console(t).Get("/jobs/12").Body, ">rollout<", ">2/3<", ">41<", "replica 1: &lt;b&gt;refused")
}
