package nodemap

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

type fakeNode struct {
	apiv1connect.ClusterServiceHandler
	node *apiv1.Node
}

func (f fakeNode) ListNodes(context.Context, *apiv1.ListNodesRequest) (*apiv1.ListNodesResponse, error) {
	return &apiv1.ListNodesResponse{Nodes: []*apiv1.Node{f.node}}, nil
}

func TestANodeShowsItsFindingsFailuresAndGPUsEvenIfTheJobSearchFails(t *testing.T) {
	anHourAgo := timestamppb.New(time.Now().Add(-time.Hour))
	node := &apiv1.Node{
		Spec:              &apiv1.NodeSpec{Name: "n2", Cpus: 64, MemoryMb: 1 << 20, BootTime: anHourAgo},
		GpusAllocatedMask: []uint64{0b0011}, GpusUnusableMask: []uint64{0b0100},
		Conditions: []*apiv1.Condition{{Owner: "gpu", Code: "XID_79", Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_DEGRADED,
			GpuMask: []uint64{0b0100}, Reason: "<b>fell off the bus", Clears: "reboot the node", Since: anHourAgo}},
		Faults: []*apiv1.NodeFault{{Time: anHourAgo, JobId: 41, Sentence: "uncorrectable ECC error"}, {Time: anHourAgo, Sentence: "node lost"}},
	}
	node.Repair = &apiv1.NodeRepair{State: apiv1.NodeRepair_STATE_TESTING, Fault: "gpu/XID_79", Time: anHourAgo}
	node.Repairs = []*apiv1.RepairRecord{{Kind: apiv1.RepairAction_KIND_GPU_RESET, FailureMessage: "<i>busy"}, {Kind: apiv1.RepairAction_KIND_REBOOT}}
	for i := range uint32(4) {
		node.Spec.Gpus = append(node.Spec.Gpus, &apiv1.Gpu{Index: i, Type: "h100", MemoryMb: 81920, Pci: fmt.Sprintf("0000:1%d:00.0", i), Uuid: fmt.Sprint("GPU-", i)})
	}
	console := pagetest.New(t, Area(), func(s *connect.Server) {
		apiv1connect.RegisterClusterServiceHandler(s, fakeNode{node: node})
		queryv1connect.RegisterNodeMapServiceHandler(s, fakeMap(4))
	})
	result := console.Get("/nodes/n2")
	if result.Status != http.StatusOK {
		t.Fatalf("status %d:\n%s", result.Status, result.Body)
	}
	rest := result.Body
	for _, want := range []string{
		"Health findings", "GPU 2", "&lt;b&gt;fell off the bus", "reboot the node",
		"Automatic repairs", "Testing", "gpu/XID_79", "Reboot", "In progress", "GPU reset", "Failed: &lt;i&gt;busy", "2 of 4 allocated",
		"Failure history", "(private)", "node lost", "/jobs/41", "uncorrectable ECC error",
		"Allocated", "GPU-0", "Allocated", "GPU-1", "Unusable", "GPU-2", "Idle", "GPU-3",
	} {
		var isFound bool
		if _, rest, isFound = strings.Cut(rest, want); !isFound {
			t.Fatalf("%q is missing or out of order:\n%s", want, result.Body)
		}
	}
	console.Screenshot("nodes-degraded", "/nodes/n2")
}
