package nodemap

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

func TestEveryStatusHasASymbol(t *testing.T) {
	if len(statusSymbols) != len(queryv1.NodeStatus_name) {
		t.Errorf("there are %d symbols for %d statuses", len(statusSymbols), len(queryv1.NodeStatus_name))
	}
}

func TestStartingNodeShowsItsPoolAndNeedsNoAttention(t *testing.T) {
	node := &apiv1.Node{
		Spec: &apiv1.NodeSpec{Name: "n2", Cpus: 4}, State: apiv1.NodeState_NODE_STATE_DOWN,
		Power: &apiv1.NodePower{Pool: "spot", State: apiv1.PowerState_POWER_STATE_STARTING, Cause: apiv1.PowerCause_POWER_CAUSE_JOB, JobId: 7},
	}
	body := pagetest.New(t, Area(), func(s *connect.Server) {
		apiv1connect.RegisterClusterServiceHandler(s, fakeNode{node: node})
		queryv1connect.RegisterNodeMapServiceHandler(s, fakeMap(4))
	}).Get("/nodes/n2").Body
	for _, want := range []string{"Powering up", "spot", "Requested for job 7"} {
		if !strings.Contains(body, want) {
			t.Errorf("%q is missing:\n%s", want, body)
		}
	}
	group := &queryv1.NodeGroup{Statuses: []queryv1.NodeStatus{queryv1.NodeStatus_NODE_STATUS_POWERING_UP, queryv1.NodeStatus_NODE_STATUS_POWERED_DOWN}}
	if class := classifyGroup(group); strings.Contains(class, "attention") {
		t.Errorf("the group's class is %q", class)
	}
}

func TestPowerStatesDifferInColour(t *testing.T) {
	symbols := statusSymbols[queryv1.NodeStatus_NODE_STATUS_POWERING_UP:queryv1.NodeStatus_NODE_STATUS_MAINTENANCE]
	for i, first := range symbols {
		for _, second := range symbols[:i] {
			if first.tone == second.tone {
				t.Errorf("%s has the colour of %s", first.id, second.id)
			}
		}
	}
}
