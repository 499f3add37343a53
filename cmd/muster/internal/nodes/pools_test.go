package nodes

import (
	"bytes"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
)

func TestPoweringSaysWhichNodesWereAlreadyThere(t *testing.T) {
	node := func(name string, state apiv1.PowerState) *apiv1.Node {
		return &apiv1.Node{Spec: &apiv1.NodeSpec{Name: name}, Power: &apiv1.NodePower{State: state}}
	}
	nodes := []*apiv1.Node{
		node("p1", apiv1.PowerState_POWER_STATE_DOWN), node("p2", apiv1.PowerState_POWER_STATE_STARTING), node("p3", apiv1.PowerState_POWER_STATE_UP),
	}
	for _, test := range []struct {
		action apiv1.PowerAction
		count  int
		want   string
	}{
		{apiv1.PowerAction_POWER_ACTION_DOWN, 1, "Already powered down: p1\n"},
		{apiv1.PowerAction_POWER_ACTION_DOWN_WHEN_IDLE, 3, "Already powered down: p1\nDone p[2-3]\n"},
		{apiv1.PowerAction_POWER_ACTION_UP, 3, "Already powering up: p2\nAlready up: p3\nDone p1\n"},
	} {
		var out bytes.Buffer
		a := &cli.App{Out: &out}
		printPowerChange(a, "Done", []string{"p1", "p2", "p3"}[:test.count], findUnchangedNodes(nodes[:test.count], test.action), nil)
		if out.String() != test.want {
			t.Errorf("%v: got %q, want %q", test.action, out.String(), test.want)
		}
	}
}

func TestAPoolWhoseSuspendProgramFailsIsNotOK(t *testing.T) {
	summary := &apiv1.PoolSummary{Pool: &apiv1.NodePool{Name: "p", Provider: &apiv1.NodePool_Programs{Programs: &apiv1.ProgramsProvider{}}}}
	if status := describePoolStatus(summary, nil); status != "ok" {
		t.Errorf("without an alarm the status is %q", status)
	}
	status := describePoolStatus(summary, []string{"pool p " + nodestatus.DescribeStopFailure("p1", "no such file")})
	if !strings.Contains(status, "must be corrected") || !strings.Contains(status, "no such file") {
		t.Errorf("the status is %q", status)
	}
}
