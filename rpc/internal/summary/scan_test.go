package summary

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/outage"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
)

func second(n int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: n} }

func TestEveryGPUIsCountedOnce(t *testing.T) {
	const up = apiv1.NodeState_NODE_STATE_UP
	spec := &apiv1.NodeSpec{Gpus: []*apiv1.Gpu{{}, {}, {}, {}, {Type: "none"}}, AgentVersion: "2"}
	totals := sumNodes(slices.Values([]*apiv1.Node{
		{Spec: spec, State: up, GpusAllocatedMask: []uint64{0b0011}, GpusUnusableMask: []uint64{0b0110}},
		{Spec: spec, State: up, GpusAllocatedMask: []uint64{0b0001}, Drain: true},
		{Spec: spec, State: apiv1.NodeState_NODE_STATE_DOWN, GpusAllocatedMask: []uint64{0b1111}},
	}), nil, "3")
	if want := (&queryv1.Capacity{InUse: 3, Idle: 1, Unavailable: 3, Down: 5}); !proto.Equal(totals.gpus, want) {
		t.Errorf("got %v, want %v", totals.gpus, want)
	}
	if len(totals.problems) != 2 || totals.problems[0].Kind != queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DOWN || totals.otherVersions != 2 {
		t.Errorf("got %v and %d other versions; want the down node, the drained node, and 2", totals.problems, totals.otherVersions)
	}
}

func TestARestartIsCompleteWhenALaterAttemptStarts(t *testing.T) {
	restarts := listRestarts(&apiv1.Job{Id: 7}, []*apiv1.Attempt{
		{Number: 1, StartTime: second(1), EndTime: second(5), Failure: apiv1.FailureClass_FAILURE_CLASS_HANG},
		{Number: 2, StartTime: second(6), EndTime: second(20), Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE},
		{Number: 3, EndTime: second(22), Failure: apiv1.FailureClass_FAILURE_CLASS_REQUEUED},
		{Number: 4, StartTime: second(30), EndTime: second(40), Failure: apiv1.FailureClass_FAILURE_CLASS_PREEMPTION},
	}, time.Unix(10, 0))
	if len(restarts) != 2 || restarts[0].RestartTime != nil || restarts[1].RestartTime.GetSeconds() != 30 {
		t.Errorf("got %v; want attempt 4 waiting, and attempt 2 restarted at second 30", restarts)
	}
}

func TestTheReplacementOfAGroupsNodeIsARestart(t *testing.T) {
	changes := []*apiv1.NodeChange{
		{Slot: new(uint32(1)), Node: "n2", Cause: apiv1.NodeChange_CAUSE_FAILED, Time: second(20), RestartTime: second(25)},
		{Slot: new(uint32(2)), Node: "n3", Cause: apiv1.NodeChange_CAUSE_DRAINED, Time: second(30)},
	}
	restarts := listRestarts(&apiv1.Job{Id: 7}, []*apiv1.Attempt{{Number: 1, StartTime: second(1), Membership: &apiv1.NodeMembership{Changes: changes}}}, time.Unix(10, 0))
	if len(restarts) != 1 || restarts[0].FaultNode != "n2" || restarts[0].RestartTime.GetSeconds() != 25 {
		t.Errorf("got %v; want the replacement of n2 at second 25", restarts)
	}
}

func TestAnAnswerHasAtMostTenRestarts(t *testing.T) {
	scan := &Scan{restarts: slices.Repeat([]restart{{entry: &queryv1.JobRestart{}}}, 50)}
	var seesAll *privacy.Viewer
	if got := len(scan.For(seesAll).Restarts); got != shownRestarts {
		t.Errorf("got %d restarts", got)
	}
}

func TestABusyNodeThatTakesNoJobsIsUnavailableLikeItsDevices(t *testing.T) {
	whole, free := &queryv1.Capacity{Unavailable: 2}, &queryv1.Capacity{InUse: 1, Unavailable: 1}
	for name, test := range map[string]struct {
		node    *apiv1.Node
		devices *queryv1.Capacity
	}{
		"silent":     {&apiv1.Node{Suspect: true}, whole},
		"agent away": {&apiv1.Node{Conditions: []*apiv1.Condition{outage.Condition(2)}, CpusUnusableMask: []uint64{0b11}}, whole},
		"draining":   {&apiv1.Node{Drain: true}, free},
		"untested":   {&apiv1.Node{Untested: true}, free},
	} {
		node := test.node
		node.Spec, node.State = &apiv1.NodeSpec{Cpus: 2, Gpus: []*apiv1.Gpu{{}, {}}}, apiv1.NodeState_NODE_STATE_UP
		node.Owners = slices.Grow(node.Owners, 1)[:1]
		node.CpusAllocated, node.CpusAllocatedMask, node.GpusAllocatedMask = 1, []uint64{1}, []uint64{1}
		totals := sumNodes(slices.Values([]*apiv1.Node{node}), nil, "")
		if !proto.Equal(totals.nodes, &queryv1.Capacity{Unavailable: 1}) || !proto.Equal(totals.cpus, test.devices) || !proto.Equal(totals.gpus, test.devices) {
			t.Errorf("%s: nodes %v, CPUs %v, GPUs %v", name, totals.nodes, totals.cpus, totals.gpus)
		}
		if test.devices == whole && totals.problems[0].Kind != queryv1.NodeProblemKind_NODE_PROBLEM_KIND_NOT_RESPONDING {
			t.Errorf("%s: the problem is %v", name, totals.problems)
		}
	}
}

func TestReservedGPUsAreNotIdle(t *testing.T) {
	var nodes []*apiv1.Node
	for number := range uint32(3) {
		nodes = append(nodes, &apiv1.Node{Number: number, State: apiv1.NodeState_NODE_STATE_UP, Spec: &apiv1.NodeSpec{Gpus: []*apiv1.Gpu{{}, {}, {}, {}}}})
	}
	// On node 1, a job of the reservation uses one of its two GPUs, and another job one of the others.
	nodes[1].GpusAllocatedMask = []uint64{3}
	onGPU := func(mask uint64) *apiv1.Placement {
		return &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{1}, GpuMask: []uint64{mask}}}}
	}
	attempts := slices.Values([]*apiv1.Attempt{{Reservation: "part", Placement: onGPU(1)}, {Placement: onGPU(2)}})
	shares := map[uint32]*apiv1.ReservedShare{
		0: unusedShare(nodes[0], &apiv1.Reservation{Name: "whole", Nodes: []uint32{0}}, attempts),
		1: unusedShare(nodes[1], &apiv1.Reservation{Name: "part", Nodes: []uint32{1}, Shares: []*apiv1.ReservedShare{{Gpus: 2}}}, attempts),
	}
	if got, want := sumNodes(slices.Values(nodes), shares, "").gpus, (&queryv1.Capacity{InUse: 2, Idle: 5, Reserved: 5}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
