package roles

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// phase is a state of a role that lasts for some seconds. Without a role, no controller answers.
type phase struct {
	seconds time.Duration
	role    *apiv1.RoleStatus
}

// scriptedJobs answers long polls from phases, of which the last never ends.
type scriptedJobs struct {
	apiv1connect.JobServiceClient
	began  time.Time
	phases []phase
}

func (s *scriptedJobs) GetRoles(ctx context.Context, request *apiv1.GetRolesRequest) (*apiv1.GetRolesResponse, error) {
	for deadline := time.Now().Add(time.Duration(request.WaitMs) * time.Millisecond); ctx.Err() == nil; time.Sleep(time.Second) {
		i, left := 0, time.Since(s.began)
		for ; i < len(s.phases)-1 && left >= s.phases[i].seconds*time.Second; i++ {
			left -= s.phases[i].seconds * time.Second
		}
		if s.phases[i].role == nil {
			return nil, connect.NewError(connect.CodeUnavailable, "no quorum")
		}
		if version := uint64(i + 1); version != request.SeenVersion || time.Now().After(deadline) {
			s.phases[i].role.ReadyTimeoutS = 60
			return &apiv1.GetRolesResponse{Roles: []*apiv1.RoleStatus{s.phases[i].role}, Attempt: 2, Version: version}, nil
		}
	}
	return nil, ctx.Err()
}

func TestAWaitEndsWithReadinessOrItsReason(t *testing.T) {
	one := []*apiv1.ReplicaStatus{{}}
	var (
		pending  = &apiv1.RoleStatus{Message: "it waits for nodes"}
		starting = &apiv1.RoleStatus{Replicas: one, Wanted: 1, Message: "connection refused"}
		ready    = &apiv1.RoleStatus{Replicas: one, Wanted: 1, Ready: 1, IsReady: true}
		over     = &apiv1.RoleStatus{IsOver: true, Message: "the job has ended"}
		short    = &apiv1.RoleStatus{Replicas: one, Wanted: 3, Ready: 1, IsReady: true, IsChanging: true}
		changing = &apiv1.RoleStatus{Replicas: one, Wanted: 1, Ready: 1, IsReady: true, IsChanging: true}
		givenUp  = &apiv1.RoleStatus{Replicas: one, IsReady: true, IsChanging: true, UpdateMessage: "it exited with 3"}
		stopping = &apiv1.RoleStatus{Replicas: []*apiv1.ReplicaStatus{{State: apiv1.ReplicaState_REPLICA_STATE_STOPPING}}, IsChanging: true}
	)
	for name, c := range map[string]struct {
		job    job
		judge  func(*apiv1.RoleStatus) verdict
		phases []phase
		want   string
	}{
		"restart and outage": {job{}, judgeReadiness, []phase{{50, starting}, {900, pending}, {50, starting}, {900, nil}, {50, starting}, {0, ready}}, "<nil>"},
		"ready timeout":      {job{}, judgeReadiness, []phase{{70, starting}, {0, ready}}, "connection refused (waited for 1m0s"},
		"longer limit":       {job{limit: time.Hour}, judgeReadiness, []phase{{70, starting}, {0, ready}}, "<nil>"},
		"limit":              {job{limit: time.Minute}, judgeReadiness, []phase{{0, pending}}, "it waits for nodes (waited"},
		"end":                {job{}, judgeReadiness, []phase{{5, starting}, {0, over}}, "cannot become ready: the job has ended"},
		"stale attempt":      {job{attempt: 1}, judgeReadiness, []phase{{0, ready}}, "has restarted"},
		"no nodes":           {job{}, judgeScaling, []phase{{15, short}, {0, ready}}, "only 1 of 3 replicas"},
		"no nodes, limit":    {job{limit: time.Hour}, judgeScaling, []phase{{15, short}, {0, ready}}, "<nil>"},
		"long grace":         {job{}, judgeScaling, []phase{{900, stopping}, {0, ready}}, "<nil>"},
		"long update":        {job{}, judgeUpdate, []phase{{900, changing}, {0, ready}}, "<nil>"},
		"failed update":      {job{}, judgeUpdate, []phase{{5, changing}, {0, givenUp}}, "it exited with 3"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.job.api = &scriptedJobs{began: time.Now(), phases: c.phases}
			role, err := c.job.await(t.Context(), "rollout", c.judge)
			if !strings.Contains(fmt.Sprint(err), c.want) || err == nil && role != ready {
				t.Errorf("%s: got %v, %v; want %q", name, role, err, c.want)
			}
		})
	}
}
