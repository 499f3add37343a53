package fsm

import (
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAFloatingReservationKeepsItsDistanceAndItsLength(t *testing.T) {
	r := reservedRig(t, 1)
	floating := r.reservation("soon", 2, 3, "n1", "alice")
	floating.FloatS = 2 * 3600
	r.must(root, creating(floating))
	r.ms += 10 * hourMs // Beyond its first end.
	r.must(member, &logv1.Tick{})
	if refusal := r.put(r.submit(bob, timed(3, "")), "", 1); reasonOf(refusal) != "NODE_RESERVED" {
		t.Errorf("a job that is longer than the distance: %v", refusal)
	}
	if refusal := r.put(r.submit(bob, timed(2, "")), "", 1); refusal != nil {
		t.Errorf("a job that is not: %v", refusal)
	}
	moved := reservations.BookOf(r.check()).Named("soon")
	if length := moved.EndTime.Seconds - moved.StartTime.Seconds; length != 3600 {
		t.Errorf("it lasts %d s", length)
	}
}

func TestAStaticReservationKeepsADrainedNode(t *testing.T) {
	for isStatic, want := range map[bool]uint32{true: 1, false: 2} {
		r := reservedRig(t, 2)
		one := r.reservation("one", 0, 1, "", "alice")
		one.NodeCount, one.StaticNodes = 1, isStatic
		create := creating(one)
		create.Nodes = []uint32{1}
		r.must(root, create)
		r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n1"}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "fan"}})
		if nodes, refusal := reservations.ChooseNodes(r.check(), reservations.BookOf(r.check()).Named("one")); !slices.Equal(nodes, []uint32{want}) {
			t.Errorf("static %v: nodes %v, %v", isStatic, nodes, refusal)
		}
	}
}
