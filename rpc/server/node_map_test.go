package server

import (
	"fmt"
	"slices"
	"testing"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func nodeMapsOf(caller *client.Client) queryv1connect.NodeMapServiceClient {
	return queryv1connect.NewNodeMapServiceClient(connect.NewClient(caller.Transport()))
}

func TestNodeMapGroupsFiltersAndPutsTroubleFirst(t *testing.T) {
	c := newCluster(t, 1)
	root := c.user(0, "root")
	for i := range 4 {
		spec := nodeSpec(fmt.Sprintf("n%d", i+1))
		spec.Switches, spec.Block = "top.s1", fmt.Sprintf("b%d", i/2+1)
		c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: spec, Instance: instance(spec.Name)}}})
		// Each answer leaves a layout that the next join outdates.
		if _, err := nodeMapsOf(root).GetNodeMap(t.Context(), &queryv1.GetNodeMapRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	drained, err := root.Cluster().UpdateNodes(t.Context(), &apiv1.UpdateNodesRequest{
		RequestId: client.NewRequestID(), Names: []string{"n3"}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "fan"})
	if err != nil {
		t.Fatal(err)
	}
	for want, request := range map[string]*queryv1.GetNodeMapRequest{
		"[n[1-2] n[3-4]] [n3fan n1 n2 n4]": {},
		"[n[1-2] n[3-4]] [n1 n2]":          {Nodes: "s1", Offset: 1, Limit: 2},
		"[n[3-4]] [n3fan n4]":              {Nodes: "b2"},
		"[n[1-2]] [n2]":                    {Nodes: "n[2,9]"},
		"[n[3-4]] [n3fan]":                 {Statuses: []queryv1.NodeStatus{queryv1.NodeStatus_NODE_STATUS_DRAINED}},
		"[] []":                            {Partition: "none"},
	} {
		request.Read = &apiv1.ReadOptions{AtLeast: drained.Revision}
		answer, err := nodeMapsOf(root).GetNodeMap(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		var groups, rows []string
		for _, group := range answer.Groups {
			groups = append(groups, group.NodeList)
		}
		for _, node := range answer.Nodes {
			rows = append(rows, node.Name+node.Reason)
		}
		if got := fmt.Sprint(groups, rows); got != want {
			t.Errorf("%v: got %s, want %s", request, got, want)
		}
	}
	for _, list := range []string{"n[1-", "n[1-200000]"} {
		if _, err := nodeMapsOf(root).GetNodeMap(t.Context(), &queryv1.GetNodeMapRequest{Nodes: list}); errdetail.Reason(err) != rpc.ReasonMalformed {
			t.Errorf("host list %s: %v", list, err)
		}
	}
}

func TestNodeMapKeepsPrivateJobsPrivate(t *testing.T) {
	g := newSecretive(t)
	g.makeJobsPrivate()
	ofJob := &queryv1.GetNodeMapRequest{JobId: secretRunning}
	owners, err := nodeMapsOf(g.ann).GetNodeMap(t.Context(), ofJob)
	if err != nil || len(owners.Nodes) != 1 || !slices.Equal(owners.Nodes[0].JobIds, []uint32{secretRunning}) {
		t.Fatalf("the owner gets %v, %v", owners, err)
	}
	others, err := nodeMapsOf(g.bea).GetNodeMap(t.Context(), &queryv1.GetNodeMapRequest{})
	if err != nil || revealsSecret(others.String(), neverSubmitted) || others.Nodes[0].PrivateJobs != 1 {
		t.Errorf("another user gets %v, %v", others, err)
	}
	if _, err := nodeMapsOf(g.bea).GetNodeMap(t.Context(), ofJob); errdetail.Reason(err) != "JOB_UNKNOWN" {
		t.Errorf("another user asks for the job's nodes: %v", err)
	}
}
