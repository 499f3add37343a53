package fsm

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// joinTrainer joins a node of the kind that the reservations of this file have. change may be nil.
func (r *rig) joinTrainer(name string, change func(*apiv1.NodeSpec)) {
	spec := nodeSpec(name, 8, 4)
	spec.Features, spec.Block, spec.Switches, spec.Profile = []string{"ib", "ssd"}, "b1", "east.leaf1", []string{"driver=1"}
	if change != nil {
		change(spec)
	}
	r.must(agentOf(name), &logv1.JoinNode{Spec: spec, Instance: instance("boot-"+name, "1")})
}

func (r *rig) reserveCounted(x *apiv1.Reservation, nodes ...uint32) {
	r.t.Helper()
	x.NodeCount = uint32(len(nodes))
	create := creating(x)
	create.Nodes = nodes
	r.must(root, create)
}

func (r *rig) drainForRepair(names ...string) {
	r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: names, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "fan"}})
}

// claims lists each short reservation with its claimed nodes.
func (r *rig) claims() (claims []string) {
	v := r.check()
	for _, s := range reservations.Shortages(v, r.ms/1000) {
		claims = append(claims, s.Reservation.Name+":"+s.Describe(v).ClaimedNodeList)
	}
	return claims
}

func TestOnlyASuitableNodeIsClaimed(t *testing.T) {
	type node = apiv1.NodeSpec
	for name, c := range map[string]struct {
		change     func(*node)
		configure  func(*apiv1.Configuration)
		oneBlock   bool
		isSuitable bool
	}{
		"the same":               {isSuitable: true},
		"larger":                 {change: func(n *node) { n.Cpus = 16 }, isSuitable: true},
		"a little less memory":   {change: func(n *node) { n.MemoryMb = 990 }, isSuitable: true},
		"another block":          {change: func(n *node) { n.Block = "b2" }, isSuitable: true},
		"a fabric without rule":  {change: func(n *node) { n.Switches = "west.leaf9" }, isSuitable: true},
		"half the memory":        {change: func(n *node) { n.MemoryMb = 500 }},
		"fewer CPUs":             {change: func(n *node) { n.Cpus = 4 }},
		"fewer GPUs":             {change: func(n *node) { n.Gpus = n.Gpus[:2] }},
		"another type of GPU":    {change: func(n *node) { n.Gpus[0].Type = "a100" }},
		"another architecture":   {change: func(n *node) { n.Architecture = "aarch64" }},
		"another profile":        {change: func(n *node) { n.Profile = []string{"driver=2"} }},
		"not its feature":        {change: func(n *node) { n.Features = []string{"ssd"} }},
		"not its job's feature":  {change: func(n *node) { n.Features = []string{"ib"} }},
		"not its one block":      {change: func(n *node) { n.Block = "b2" }, oneBlock: true},
		"not in job's partition": {configure: func(c *apiv1.Configuration) { c.Partitions[0].Nodes = "n[1-2]" }},
		"another fabric": {
			change:    func(n *node) { n.Switches = "west.leaf9" },
			configure: func(c *apiv1.Configuration) { c.Settings.OneFabric = apiv1.FabricRule_FABRIC_RULE_ALWAYS },
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := reservedRig(t, 0)
			r.joinTrainer("n1", nil)
			r.joinTrainer("n2", nil)
			r.joinTrainer("n3", c.change)
			if c.configure != nil {
				configuration := proto.CloneOf(r.check().Configuration())
				configuration.Settings = proto.CloneOf(r.check().Settings())
				c.configure(configuration)
				r.must(root, &logv1.Configure{Configuration: configuration})
			}
			run := r.reservation("run", 0, 100, "", "alice")
			run.Constraint, run.OneBlock = "ib", c.oneBlock
			r.reserveCounted(run, 1, 2)
			job := timed(10, "run")
			job.Resources = &apiv1.ResourceRequest{NodesMin: 2, Constraint: "ssd"}
			if refusal := r.put(r.submit(alice, job), "run", 1, 2); refusal != nil {
				t.Fatal(refusal)
			}
			r.drainForRepair("n1")
			want := map[bool]string{true: "run:n3", false: "run:"}[c.isSuitable]
			if got := r.claims(); !slices.Equal(got, []string{want}) {
				t.Errorf("the claims are %q, want %q", got, want)
			}
		})
	}
}

func TestTheEarlierReservationClaimsTheNearestNode(t *testing.T) {
	r := reservedRig(t, 0)
	r.joinTrainer("n1", nil)
	r.joinTrainer("n2", nil)
	r.joinTrainer("n3", func(n *apiv1.NodeSpec) { n.Switches = "east.leaf2" })
	r.joinTrainer("n4", nil)
	r.reserveCounted(r.reservation("a", 5, 100, "", "alice"), 1)
	r.reserveCounted(r.reservation("b", 0, 100, "", "bob"), 2)
	r.drainForRepair("n1", "n2")
	if got := r.claims(); !slices.Equal(got, []string{"b:n4", "a:n3"}) {
		t.Errorf("the claims are %q", got)
	}
}

func TestNodesThatLeftThePartitionAreReplacedOneByOne(t *testing.T) {
	r := reservedRig(t, 3)
	run := r.reservation("run", 0, 100, "", "alice")
	run.Partition = "main"
	r.reserveCounted(run, 1, 2)
	configuration := proto.CloneOf(r.check().Configuration())
	configuration.Partitions[0].Nodes = "n3"
	r.must(root, &logv1.Configure{Configuration: configuration})
	if got := r.claims(); !slices.Equal(got, []string{"run:n3"}) {
		t.Errorf("the claims are %q", got)
	}
	change := changing(run)
	change.Nodes = []uint32{2, 3}
	r.must(root, change)
	change.Nodes = []uint32{1, 3}
	if refusal := r.do(root, change).Refusal; reasonOf(refusal) != "NODE_NOT_IN_PARTITION" {
		t.Errorf("a new node outside the partition: %v", refusal)
	}
}

func TestAReservationOfGPUsTakesReplacementsOneByOne(t *testing.T) {
	r := reservedRig(t, 3)
	demo := r.reservation("demo", 0, 100, "", "alice")
	demo.Gpus = 4
	r.reserveCounted(demo, 1, 2)
	if refusal := r.put(r.submit(bob, timed(10, "")), "", 3); refusal != nil {
		t.Fatal(refusal)
	}
	r.drainForRepair("n1", "n2")
	if claims := reservations.Shortages(r.check(), r.ms/1000)[0].Claims; len(claims) != 1 || !claims[0].IsFree || claims[0].Node != 3 {
		t.Fatalf("the claims are %+v", claims)
	}
	change := changing(demo)
	change.Nodes = []uint32{2, 3}
	r.must(root, change)
}

func TestAReservationIsChosenWithinOneFabric(t *testing.T) {
	r := reservedRig(t, 0)
	r.joinTrainer("n1", func(n *apiv1.NodeSpec) { n.Switches = "west.leaf9" })
	r.joinTrainer("n2", nil)
	r.joinTrainer("n3", nil)
	configuration := proto.CloneOf(r.check().Configuration())
	configuration.Settings = &apiv1.Settings{OneFabric: apiv1.FabricRule_FABRIC_RULE_ALWAYS}
	r.must(root, &logv1.Configure{Configuration: configuration})
	for count, want := range map[uint32][]uint32{2: {2, 3}, 3: nil} { // No fabric has three.
		run := r.reservation("run", 0, 100, "", "alice")
		run.NodeCount = count
		if nodes, refusal := reservations.ChooseNodes(r.check(), run); !slices.Equal(nodes, want) {
			t.Errorf("%d nodes: %v, %v", count, nodes, refusal)
		}
	}
}

func TestANodeThatTheRunAvoidsIsExchangedOnlyForABetterOne(t *testing.T) {
	for name, c := range map[string]struct{ avoided, want []string }{
		"no suspect":             {},
		"a spare":                {avoided: []string{"n2"}, want: []string{"n3"}},
		"the job's own node":     {avoided: []string{"n1"}},
		"and the nearest node":   {avoided: []string{"n2", "n3"}, want: []string{"n4"}},
		"and all others as well": {avoided: []string{"n2", "n3", "n4"}},
	} {
		r := reservedRig(t, 0)
		for _, node := range []string{"n1", "n2", "n3", "n4"} {
			r.joinTrainer(node, nil)
		}
		r.reserveCounted(r.reservation("run", 0, 100, "", "alice"), 1, 2)
		job := r.submit(alice, timed(10, "run"))
		if refusal := r.put(job, "run", 1); refusal != nil {
			t.Fatal(refusal)
		}
		status := r.status(job)
		for _, node := range c.avoided {
			status.AvoidedNodes = append(status.AvoidedNodes, &apiv1.AvoidedNode{Node: node})
		}
		var got []string
		for _, s := range reservations.Shortages(&r.m.s.View, r.ms/1000) {
			got = append(got, s.Describe(&r.m.s.View).ClaimedNodeList)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the claims are %q, want %q", name, got, c.want)
		}
	}
}
