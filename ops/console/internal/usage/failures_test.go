package usage

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// fakeFailures has kept incidents from two days before the end of the period.
type fakeFailures struct{}

func (fakeFailures) ListFailures(_ context.Context, request *apiv1.ListFailuresRequest) (*apiv1.ListFailuresResponse, error) {
	at := timestamppb.New(request.EndTime.AsTime().Add(-48 * time.Hour))
	if request.StartTime.AsTime().After(at.AsTime()) {
		return &apiv1.ListFailuresResponse{StartTime: request.StartTime}, nil
	}
	return &apiv1.ListFailuresResponse{
		StartTime: at, Total: &apiv1.FailureSum{Failures: 2, Jobs: 3, LostGpuS: 3600 * 1280, Repairs: 1},
		Nodes: []*apiv1.FailureSum{
			{Name: "n7", Failures: 1, Jobs: 2, LostGpuS: 3600 * 80, Related: []string{"gpu/XID_79"}, NeedsPerson: true, LastTime: at},
			{Name: "n2", Failures: 1, Jobs: 1, LostGpuS: 3600 * 600, Related: []string{"link/LINK_DOWN"}, Repairs: 1, LastTime: at},
		},
		Causes: []*apiv1.FailureSum{{Name: "link/LINK_DOWN", Failures: 1, Jobs: 1, LostGpuS: 3600 * 1200, Related: []string{"n2", "n3"}, LastTime: at}},
		Incidents: []*apiv1.Incident{
			{Kind: apiv1.Incident_KIND_REPAIRED, Time: at, Cause: "link/LINK_DOWN", Message: "rebooted", Nodes: []string{"n2"}},
			{Kind: apiv1.Incident_KIND_FAILURE, Time: at, Cause: "link/LINK_DOWN", Nodes: []string{"n2", "n3"}, JobIds: []uint32{12}, LostGpuS: 3600 * 1200},
			{Kind: apiv1.Incident_KIND_FAILURE, Time: at, Cause: "gpu/XID_79", Message: "<b>fell off", Nodes: []string{"n7"}, JobIds: []uint32{41, 0}, LostGpuS: 3600 * 80},
		},
	}, nil
}

func TestFailuresAreListedByNodeCauseAndIncident(t *testing.T) {
	console := pagetest.New(t, Area(), func(s *connect.Server) { apiv1connect.RegisterFailureServiceHandler(s, fakeFailures{}) })
	rest := console.Get("/failures").Body
	for _, want := range []string{
		"/failures?period=30d", "no longer kept", "1,280", "By node", "/nodes/n7", "Needs a person", "/nodes/n2", "By cause", "n2, n3",
		"Incidents", "Repaired", "n[2-3]", "/jobs/12", "1,200", "&lt;b&gt;fell off", "/jobs/41", "(private)", "80.0",
	} {
		var isFound bool
		if _, rest, isFound = strings.Cut(rest, want); !isFound {
			t.Fatalf("%q is missing or out of order", want)
		}
	}
	if today := console.Get("/failures?period=today").Body; !strings.Contains(today, "No failures in this period") || strings.Contains(today, "no longer kept") {
		t.Errorf("a period without failures:\n%s", today)
	}
	console.Screenshot("failures", "/failures")
}
