package nodestatus

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAMachineThatCannotBeStoppedNeedsAnOperator(t *testing.T) {
	issued := time.Unix(1_800_000_000, 0)
	late := issued.Add(stopPatience + time.Second)
	node := &apiv1.Node{Power: &apiv1.NodePower{State: apiv1.PowerState_POWER_STATE_STOPPING, IssueTime: timestamppb.New(issued)}}
	if status := At(node, false, nil, issued.Add(time.Second)); !IsHealthy(status) {
		t.Errorf("a stop that has just begun is %v", status)
	}
	status := At(node, false, nil, late)
	if reason, _ := Reason(node, status); IsHealthy(status) || !strings.Contains(reason, "muster pools") {
		t.Errorf("an overdue stop is %v, because %q", status, reason)
	}
	node.Power.AcceptTime = node.Power.IssueTime
	if status := At(node, false, nil, late); !IsHealthy(status) {
		t.Errorf("an accepted stop is %v", status)
	}
}

func TestEachPoolFindsItsOwnStopFailure(t *testing.T) {
	first, second := DescribeStopFailure("a1", "no; never"), DescribeStopFailure("b1", "quota")
	alarms := []string{"another alarm", "pool a " + first + "; pool a-b " + second}
	for pool, want := range map[string]string{"a": first, "a-b": second, "b": ""} {
		if got := FindStopFailure(alarms, pool); got != want {
			t.Errorf("pool %s: got %q, want %q", pool, got, want)
		}
	}
}
