package nodemap

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// fakeDrains answers with one plan, and records the changes.
type fakeDrains struct {
	apiv1connect.PlanServiceHandler
	apiv1connect.ClusterServiceHandler
	plan    *apiv1.PlanDrainResponse
	updates []*apiv1.UpdateNodesRequest
}

func (f *fakeDrains) PlanDrain(context.Context, *apiv1.PlanDrainRequest) (*apiv1.PlanDrainResponse, error) {
	return f.plan, nil
}

func (f *fakeDrains) UpdateNodes(_ context.Context, request *apiv1.UpdateNodesRequest) (*apiv1.UpdateNodesResponse, error) {
	f.updates = append(f.updates, request)
	return &apiv1.UpdateNodesResponse{}, nil
}

func (f *fakeDrains) newConsole(t *testing.T) *pagetest.Console {
	return pagetest.New(t, Area(), func(s *connect.Server) {
		apiv1connect.RegisterPlanServiceHandler(s, f)
		apiv1connect.RegisterClusterServiceHandler(s, f)
	})
}

func TestADrainShowsItsCostBeforeItChangesAnything(t *testing.T) {
	const hour = 3600
	api := &fakeDrains{plan: &apiv1.PlanDrainResponse{
		NodeList: "n[1-2]", LostGpuS: 12 * hour, IdleGpuS: 30 * hour, FreeTime: timestamppb.Now(),
		Running: []*apiv1.DisturbedJob{{JobId: 7, LostGpuS: 8 * hour, Moves: true}, {JobId: 8, LostGpuS: 4 * hour, NeverAgain: true, StopMessage: "evicted"}},
		Waiting: slices.Repeat([]*apiv1.DisturbedJob{{JobId: 9, DelayS: 2 * hour}}, maxDelayedJobs),
	}}
	api.plan.Waiting[0] = &apiv1.DisturbedJob{JobId: 6, Stuck: true}
	console := api.newConsole(t)
	body := console.Get(drainPath + "?nodes=b1").Body
	for _, want := range []string{
		"2 running jobs", "at least 100 pending jobs", "30.0 idle GPU-hours", "12.0 lost GPU-hours",
		">8.0<", "Restarts on other nodes", "Is not requeued", ">2h<", `planned start: <a href="/jobs/6"`, `value="n[1-2]"`,
		"even if you let jobs finish: evicted",
	} {
		if !strings.Contains(body, want) {
			t.Errorf("the confirmation lacks %q", want)
		}
	}
	if len(api.updates) > 0 {
		t.Errorf("the confirmation made changes: %v", api.updates)
	}
	console.Screenshot("nodes-drain-block", drainPath+"?nodes=b1")
}

func TestAConfirmedDrainHasItsNodesReasonAndDeadline(t *testing.T) {
	api := &fakeDrains{}
	result := api.newConsole(t).Post(drainPath, url.Values{"nodes": {"n[1-2]"}, "reason": {"fan"}, "within": {"600"}})
	if result.Status != http.StatusSeeOther || len(api.updates) != 1 {
		t.Fatalf("status %d after the changes %v", result.Status, api.updates)
	}
	update := api.updates[0]
	if !update.GetDrain() || !slices.Equal(update.Names, []string{"n1", "n2"}) || update.Reason != "fan" || update.EndWorkAfterS != 600 {
		t.Errorf("the change is %v", update)
	}
}

func TestABlankReasonReturnsToTheFormWithItsChoices(t *testing.T) {
	api := &fakeDrains{plan: &apiv1.PlanDrainResponse{NodeList: "n[1-2]"}}
	result := api.newConsole(t).Post(drainPath, url.Values{"nodes": {"n[1-2]"}, "reason": {" \t"}, "within": {"600"}})
	if result.Status != http.StatusBadRequest || len(api.updates) > 0 {
		t.Fatalf("status %d after the changes %v", result.Status, api.updates)
	}
	for _, want := range []string{"Enter a reason", `name="reason"`, `value="n[1-2]"`, `value="600" selected`} {
		if !strings.Contains(result.Body, want) {
			t.Errorf("the form lacks %q", want)
		}
	}
}
