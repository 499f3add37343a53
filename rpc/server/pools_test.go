package server

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// addPool configures the nodes p-[1-3].
func addPool(t *testing.T, admin *client.Client, c *apiv1.Configuration) {
	t.Helper()
	c.NodePools = []*apiv1.NodePool{{
		Name: "p", MaxNodes: 3, Shape: &apiv1.NodeShape{Cpus: 1, MemoryMb: 1}, Provider: &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}},
	}}
	if _, err := admin.Cluster().Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: c}); err != nil {
		t.Fatal(err)
	}
}

func TestAPoolNodeDoesNotNameThePrivateJobThatRequestedIt(t *testing.T) {
	g := newSecretive(t)
	admin := g.user(0, "root")
	private := configuration()
	private.Settings.PrivateJobs = true
	addPool(t, admin, private)
	request := &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: apiv1.PowerCause_POWER_CAUSE_JOB, JobId: secretArray}}
	change := &logv1.ChangePower{Nodes: []uint32{g.members[0].View().NodeByName("p-1").Number}, Step: request}
	g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}})
	for caller, want := range map[*client.Client]uint32{g.bea: 0, admin: secretArray} {
		answer, err := caller.Cluster().ListNodes(t.Context(), &apiv1.ListNodesRequest{Names: []string{"p-1"}})
		if err != nil || answer.Nodes[0].Power.JobId != want {
			t.Errorf("got %v, %v; want job %d", answer, err, want)
		}
	}
}

func TestOperatorsPowerPoolNodesThroughAnyController(t *testing.T) {
	c := newCluster(t, 3)
	c.join("n1")
	root, alice := c.user(0, "root", c.members[1]), c.user(1000, "alice")
	addPool(t, root, configuration())
	const up, down = apiv1.PowerAction_POWER_ACTION_UP, apiv1.PowerAction_POWER_ACTION_DOWN
	for _, step := range []struct {
		caller             *client.Client
		action             apiv1.PowerAction
		names              []string
		reason             string
		starting, stopping uint32
	}{
		{alice, up, []string{"p-1"}, rpc.ReasonNotAllowed, 0, 0},
		{root, up, []string{"p-1", "n1"}, "NODE_NOT_IN_POOL", 0, 0},
		{root, up, []string{"p-1", "p-9"}, "NODE_UNKNOWN", 0, 0},
		{root, up, []string{"p-1", "p-2", "p-1"}, "", 2, 0},
		{root, up, []string{"p-1"}, "", 2, 0},
		{root, down, []string{"p-2", "p-3"}, "", 1, 1},
	} {
		answer, err := step.caller.Pools().PowerNodes(t.Context(), &apiv1.PowerNodesRequest{RequestId: client.NewRequestID(), Names: step.names, Action: step.action})
		if errdetail.Reason(err) != step.reason || len(answer.GetRefusals()) > 0 {
			t.Fatalf("%v of %v: %v, %v", step.action, step.names, answer, err)
		}
		list, err := alice.Pools().ListPools(t.Context(), &apiv1.ListPoolsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if pool := list.Pools[0]; pool.Starting != step.starting || pool.Stopping != step.stopping || pool.Down != 3-step.starting-step.stopping {
			t.Fatalf("after %v of %v: %v", step.action, step.names, pool)
		}
	}
}
