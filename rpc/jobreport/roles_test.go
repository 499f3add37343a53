package jobreport

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestUsageFollowsTheNodesOfEachRole(t *testing.T) {
	hour := func(n int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(n*3600, 0)) }
	spec := &apiv1.JobSpec{Roles: []*apiv1.JobRole{{Name: "trainer"}, {Name: "rollout", Component: 1}, {Name: "router"}}}
	two, rollout := &apiv1.ReleasedResources{Nodes: 2, Gpus: 4}, new(uint32(1))
	attempt := &apiv1.Attempt{
		StartTime: hour(1),
		Placement: &apiv1.Placement{Groups: []*apiv1.NodeGroup{
			{Nodes: []uint32{1}, GpuMask: []uint64{0xf}}, {Nodes: []uint32{2}, GpuMask: []uint64{3}, Component: 1},
		}},
		Membership: &apiv1.NodeMembership{Changes: []*apiv1.NodeChange{
			{Time: hour(3), Added: two, Component: rollout}, {Time: hour(6), Released: two, Component: rollout},
		}},
	}
	var got []string
	for _, usage := range UsageByRole(spec, []*apiv1.Attempt{attempt}, hour(11).AsTime()) {
		got = append(got, fmt.Sprint(usage.Names, usage.NodeHours, usage.GPUHours))
	}
	if want := []string{"[trainer router] 10 40", "[rollout] 16 32"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
