package summary

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

func TestOnlyALostOrDrainedPoolNodeIsAProblem(t *testing.T) {
	node := func(power apiv1.PowerState, drain bool) *apiv1.Node {
		return &apiv1.Node{Spec: &apiv1.NodeSpec{Cpus: 2}, State: apiv1.NodeState_NODE_STATE_DOWN, Drain: drain, Power: &apiv1.NodePower{State: power}}
	}
	leaving := node(pools.Up, true)
	leaving.State, leaving.Power.ReleaseWhenIdle = apiv1.NodeState_NODE_STATE_UP, true
	if _, problem := findProblem(leaving); problem != nil {
		t.Errorf("a node that drains for its release is a problem: %v", problem)
	}
	totals := sumNodes(slices.Values([]*apiv1.Node{
		node(pools.Down, false), node(pools.Starting, false), node(pools.Stopping, false), node(pools.Down, true), node(pools.Up, false),
	}), nil, "")
	if want := (&queryv1.Capacity{Down: 2, PoweredDown: 8}); !proto.Equal(totals.cpus, want) {
		t.Errorf("got %v, want %v", totals.cpus, want)
	}
	if problems := totals.problems; len(problems) != 2 || problems[0].Count != 1 || problems[1].Count != 1 {
		t.Errorf("got %v; want one node that is down and one that is drained", problems)
	}
}
