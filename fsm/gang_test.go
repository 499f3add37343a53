package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/admission"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// gangRig has six nodes: n1 to n4 at switch s1 in blocks of two, n5 and n6 at s2 in a block; n4 has another driver; n6 reports where it is.
func gangRig(t *testing.T) *rig { return gangRigAt(t, MaxLevel) }

func gangRigAt(t *testing.T, featureLevel uint32) *rig {
	r := newRig(t)
	r.bootAt(featureLevel)
	r.must(root, &logv1.Configure{Configuration: &apiv1.Configuration{
		ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}},
		Settings: &apiv1.Settings{Switches: []*apiv1.Switch{
			{Name: "top", Switches: "s[1-2]"}, {Name: "s1", Nodes: "n[1-4]"}, {Name: "s2", Nodes: "n5"},
			{Name: "b1", Nodes: "n[1-2]", Block: true}, {Name: "b2", Nodes: "n[3-4]", Block: true}, {Name: "b3", Nodes: "n5", Block: true},
		}},
	}})
	for i, features := range []string{"a,r1", "a,r1", "b,r2", "a,r2", "b,r2", ""} {
		spec := nodeSpec("n"+string(rune('1'+i)), 8, 0)
		spec.Profile = []string{"driver=1"}
		if features != "" {
			spec.Features = strings.Split(features, ",")
		}
		switch spec.Name {
		case "n4":
			spec.Profile = []string{"driver=2"}
		case "n6":
			spec.Block, spec.Switches, spec.Profile = "b3", "top.s2", nil
		}
		r.must(agentOf(spec.Name), &logv1.JoinNode{Spec: spec, Instance: instance("boot-"+spec.Name, "1")})
	}
	return r
}

// Apply takes a placement only if it is what the job asks for, whatever the planner thinks.
func TestPlacementsAreWhatWasAskedFor(t *testing.T) {
	for _, c := range []struct {
		asks  *apiv1.ResourceRequest
		nodes []uint32
		want  string // part of the refusal; empty: it is placed
	}{
		{&apiv1.ResourceRequest{NodesMin: 2}, []uint32{1, 6}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2}, []uint32{1, 4}, "different profiles: n1 with driver=1, n4 with driver=2"},
		{&apiv1.ResourceRequest{NodesMin: 2, MixedProfiles: true}, []uint32{1, 4}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Constraint: "a"}, []uint32{1, 2}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Constraint: "a"}, []uint32{1, 3}, "where a is asked for"},
		{&apiv1.ResourceRequest{NodesMin: 2, Constraint: "[r1|r2]"}, []uint32{1, 3}, "the same of the features"},
		{&apiv1.ResourceRequest{NodesMin: 2, Constraint: "a*1&b*1"}, []uint32{1, 3}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Constraint: "a*1&b*1"}, []uint32{1, 2}, "lacks 1 nodes"},
		{&apiv1.ResourceRequest{NodesMin: 2, Segment: 2}, []uint32{1, 2}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Segment: 2}, []uint32{5, 6}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Segment: 2}, []uint32{2, 3}, "1 nodes in block b1"},
		{&apiv1.ResourceRequest{NodesMin: 2, Switches: 1}, []uint32{2, 3}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Switches: 1}, []uint32{3, 5}, "at 2 switches"},
		{&apiv1.ResourceRequest{NodesMin: 2, Contiguous: true}, []uint32{2, 3}, ""},
		{&apiv1.ResourceRequest{NodesMin: 2, Contiguous: true}, []uint32{1, 3}, "has 2 of the 3 nodes from n1 to n3"},
		{&apiv1.ResourceRequest{NodesMin: 1, NodeList: []string{"n1"}}, []uint32{2}, "lacks node n1"},
		{&apiv1.ResourceRequest{NodesMin: 1, Exclude: []string{"n1"}}, []uint32{1}, "has node n1, which it excludes"},
	} {
		r := gangRig(t)
		spec := batchSpec()
		spec.Resources = c.asks
		job := r.submit(alice, spec)
		place := &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: r.placement(1, 0, c.nodes...), Partition: "main"}
		refusal := r.do(member, place).Refusal
		if (refusal == nil) != (c.want == "") || !strings.Contains(refusal.GetSentence(), c.want) {
			t.Errorf("%v on nodes %v: %v; want %q", c.asks, c.nodes, refusal, c.want)
		}
	}
}

func TestWhoWaitedForFewSwitchesTakesMore(t *testing.T) {
	r := gangRig(t)
	spec := batchSpec()
	spec.Resources = &apiv1.ResourceRequest{NodesMin: 2, Switches: 1, SwitchesWaitS: 60}
	place := &logv1.Place{JobId: r.submit(alice, spec), Attempt: 1, PlacementNumber: 1, Placement: r.placement(1, 0, 3, 5), Partition: "main"}
	r.ms += 59_000
	if r.do(member, place).Refusal == nil {
		t.Error("placed before the minute was over")
	}
	r.ms += 1_000
	r.must(member, place)
}

func TestComponentsHaveNodesOfTheirOwn(t *testing.T) {
	r := gangRig(t)
	spec := batchSpec()
	spec.Resources = &apiv1.ResourceRequest{Components: []*apiv1.ResourceRequest{{NodesMin: 1, Constraint: "a"}, {NodesMin: 2, Constraint: "b", Exclusive: true}}}
	job := r.submit(alice, spec)
	place := func(component uint32, one uint32, others ...uint32) *apiv1.ErrorDetail {
		p, q := r.placement(1, 0, one), r.placement(0xff, 0, others...)
		q.Groups[0].Component = component
		p.Groups, p.Epochs = append(p.Groups, q.Groups...), append(p.Epochs, q.Epochs...)
		return r.do(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"}).Refusal
	}
	for want, refusal := range map[string]*apiv1.ErrorDetail{
		"no node for component 1":   place(0, 1, 2),
		"nodes for component 2":     place(2, 1, 3, 5),
		"where b is asked for":      place(1, 1, 2, 3),
		"is in the placement twice": place(1, 1, 1, 3),
	} {
		if !strings.Contains(refusal.GetSentence(), want) {
			t.Errorf("%v; want %q", refusal, want)
		}
	}
	if refusal := place(1, 1, 3, 5); refusal != nil {
		t.Fatal(refusal)
	}
	other := r.submit(bob, batchSpec())
	beside := func(node uint32) *apiv1.ErrorDetail {
		return r.do(member, &logv1.Place{JobId: other, Attempt: 1, PlacementNumber: 1, Placement: r.placement(2, 0, node), Partition: "main"}).Refusal
	}
	if beside(3) == nil {
		t.Error("another job is on a node that a component has for itself")
	}
	if refusal := beside(1); refusal != nil {
		t.Errorf("a component that shares its node does not: %v", refusal)
	}
}

func TestWhatCanNeverBeHadIsRefusedWithNumbers(t *testing.T) {
	r := gangRigAt(t, lastEstimatingLevel)
	for _, c := range []struct {
		asks *apiv1.ResourceRequest
		want string
	}{
		{&apiv1.ResourceRequest{Constraint: "a|nosuch"}, "no node has the feature nosuch; there are a, b, r1, r2"},
		{&apiv1.ResourceRequest{Constraint: "a&"}, "the constraint lacks a feature at character 3"},
		{&apiv1.ResourceRequest{NodesMin: 2, Constraint: "a*2&b*1"}, "asks for at most 2 nodes, and counts 3"},
		{&apiv1.ResourceRequest{NodesMin: 4, Constraint: "a"}, "asks for 4 nodes with the features a; partition main has 3"},
		{&apiv1.ResourceRequest{NodesMin: 4, Constraint: "[r1|r2]"}, "partition main has 3"},
		{&apiv1.ResourceRequest{NodesMin: 4, Constraint: "b*3"}, "lacks 1 of them"},
		{&apiv1.ResourceRequest{NodesMin: 3, Segment: 2}, "asks for 3 nodes in segments of 2, which does not divide them; ask for 2 nodes"},
		{&apiv1.ResourceRequest{NodesMin: 3, Segment: 3}, "can hold 0 nodes"},
		{&apiv1.ResourceRequest{NodesMin: 5, Switches: 1}, "so many switches have 4 nodes at most"},
		{&apiv1.ResourceRequest{NodesMin: 1, Components: []*apiv1.ResourceRequest{{}}}, "besides its components"},
		{&apiv1.ResourceRequest{Components: []*apiv1.ResourceRequest{{}, {NodesMin: 7}}}, "asks for 8 nodes for all its components; partition main has 6"},
		{&apiv1.ResourceRequest{Components: []*apiv1.ResourceRequest{{}, {Constraint: "!a"}}}, "component 1 the constraint"},
		{&apiv1.ResourceRequest{NodesMin: 4, Constraint: "a*2&b*2", Switches: 2}, ""},
		{&apiv1.ResourceRequest{NodesMin: 6, Segment: 2}, ""},
		{&apiv1.ResourceRequest{NodesMin: 4, Contiguous: true, Exclude: []string{"n3"}}, "at most 3 are"},
		{&apiv1.ResourceRequest{NodesMin: 3, Contiguous: true, Exclude: []string{"n3"}, NodeList: []string{"n1"}}, "at most 2 are"},
		{&apiv1.ResourceRequest{NodesMin: 2, Contiguous: true, NodeList: []string{"n1", "n3"}}, "that it names there are 3"},
		{&apiv1.ResourceRequest{NodesMin: 3, Contiguous: true, Exclude: []string{"n3"}}, ""},
	} {
		spec := batchSpec()
		spec.Resources = c.asks
		refusal, _ := admission.ValidateSpec(&r.m.s.View, spec, alice)
		if refusal == nil {
			refusal = admission.CheckReach(&r.m.s.View, spec)
		}
		if (refusal == nil) != (c.want == "") || !strings.Contains(refusal.GetSentence(), c.want) {
			t.Errorf("%v: %v; want %q", c.asks, refusal, c.want)
		}
	}
}

func TestWhatNeverFitsWithItsSparesOrInItsReservationIsRefused(t *testing.T) {
	r := rigWithNodes(t, lastEstimatingLevel, 4)
	r.must(root, creating(r.reservation("course", 1, 3, "n[1-2]", "alice")))
	for _, c := range []struct {
		in                   string
		nodes, spares, hours uint32
		named                []string
		want                 string
	}{
		{"", 3, 1, 1, nil, ""},
		{"", 4, 1, 1, nil, "5 nodes, 1 of them spare; partition main has 4"},
		{"course", 2, 0, 2, nil, ""},
		{"course", 2, 1, 1, nil, "reservation course has 2"},
		{"course", 1, 0, 3, nil, "shorter --time"},
		{"course", 1, 0, 1, []string{"n4"}, "n4, which is not in reservation course"},
	} {
		spec := batchSpec()
		spec.Reservation, spec.TimeLimitS, spec.Recovery = c.in, c.hours*3600, &apiv1.RecoveryPolicy{Spares: c.spares}
		spec.Resources = &apiv1.ResourceRequest{NodesMin: c.nodes, NodeList: c.named}
		if refusal := admission.CheckReach(&r.m.s.View, spec); (refusal == nil) != (c.want == "") || !strings.Contains(refusal.GetSentence(), c.want) {
			t.Errorf("%+v: %v", c, refusal)
		}
	}
}
