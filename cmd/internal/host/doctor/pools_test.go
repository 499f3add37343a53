package doctor

import (
	"fmt"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestNodeThatIsOffIsNoFindingButAPoolThatBacksOffIs(t *testing.T) {
	nodes := []*apiv1.Node{{
		Spec: &apiv1.NodeSpec{Name: "gpu-1"}, State: apiv1.NodeState_NODE_STATE_DOWN,
		Power: &apiv1.NodePower{State: apiv1.PowerState_POWER_STATE_DOWN},
	}}
	c := &check{}
	checkNodes(c, nodes, nil)
	checkVersions(c, &apiv1.GetClusterResponse{Level: 8, Members: []*apiv1.Member{{Name: "c1", Version: "2", SupportedLevel: 8}}}, nodes)
	pool := &apiv1.PoolSummary{Pool: &apiv1.NodePool{Name: "gpu"}, Status: &apiv1.PoolStatus{FailureMessage: "no capacity"}}
	checkPools(c, &apiv1.ListPoolsResponse{Pools: []*apiv1.PoolSummary{pool}}, nil)
	if len(c.findings) > 0 {
		t.Fatalf("found %v", c.findings)
	}
	pool.BackingOff = true
	checkPools(c, &apiv1.ListPoolsResponse{Pools: []*apiv1.PoolSummary{pool}}, nil)
	if !strings.Contains(fmt.Sprint(c.findings), "no capacity") {
		t.Errorf("found %v", c.findings)
	}
}

func TestDoctorNamesDrainedMachinesAndAMissingRight(t *testing.T) {
	c := &check{}
	checkPools(c, &apiv1.ListPoolsResponse{
		Pools:           []*apiv1.PoolSummary{{Pool: &apiv1.NodePool{Name: "gpu"}, Status: &apiv1.PoolStatus{LimitationMessage: "forbidden"}}},
		DrainedMachines: []*apiv1.DrainedMachine{{Name: "m1", Message: "bad fan"}},
	}, nil)
	for _, want := range []string{"forbidden", "followCordons", "m1", "bad fan", "muster pools resume"} {
		if !strings.Contains(fmt.Sprint(c.findings), want) {
			t.Errorf("%q is not in %v", want, c.findings)
		}
	}
}
