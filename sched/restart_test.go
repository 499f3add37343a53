package sched

import (
	"slices"
	"strings"
	"testing"
)

// begun is a cluster on which job 1 runs on nodes 1 to n with all their GPUs, and what is known of it when node lost fails.
func begun(t *testing.T, nodes, n int, request Request, lost NodeID) (*View, Job) {
	t.Helper()
	v := cluster(nodes, 8)
	j := gang(1, uint32(n), 8, 3600)
	if request.GPUsPerNode > 0 || request.Components != nil {
		j.Request = request
	}
	v.SetJob(j)
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 1 {
		t.Fatalf("job 1 is not placed: %v", d.Reason(1))
	}
	p := d.Placements[0]
	start(v, Placement{Job: 1, Groups: append(slices.Clone(p.Groups), p.Spares...)}, 3_600_000)
	down := v.nodes[lost].Node
	down.State = NodeDown
	v.SetNode(down)
	j.Attempt, j.Ahead = 2, true
	j.Keep = &Keep{Partition: "gpu", Groups: p.Groups, Spares: p.Spares, Fault: lost, Until: 300_000}
	for _, id := range flat(p.Groups) {
		if id == lost {
			j.Keep.Ending = append(j.Keep.Ending, id)
		} else {
			j.Keep.Kept = append(j.Keep.Kept, id)
		}
	}
	return v, j
}

func TestAJobHasItsSparesOrWaits(t *testing.T) {
	v := cluster(5, 8)
	j := gang(1, 4, 8, 60)
	j.Request.Spares = 2
	v.SetJob(j)
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) > 0 || d.Reason(1).Code != BadConstraints || !strings.Contains(d.Reason(1).Sentence, "6 nodes (2 of them spare)") {
		t.Fatalf("placed %v, reason %v", d.Placements, d.Reason(1))
	}
	j.Request.Spares, j.Request.SparePercent = 0, 25
	v.SetJob(j)
	d = v.Plan(0, DefaultLimits())
	if len(d.Placements) != 1 || len(flat(d.Placements[0].Groups)) != 4 || !slices.Equal(flat(d.Placements[0].Spares), []NodeID{5}) {
		t.Fatalf("placed %+v, reason %v", d.Placements, d.Reason(1))
	}
	s := d.Placements[0].Spares[0]
	if s.GPUs.Count() != 8 || s.Tasks != 0 || len(d.Placements[0].SpareEpochs) != 1 {
		t.Errorf("spare %+v", s)
	}
}

func TestAFailedJobBeginsAgainWhereItWasAndASpareHasTheLostRanks(t *testing.T) {
	v, j := begun(t, 6, 4, Request{NodesMin: 4, GPUsPerNode: 8, Spares: 1}, 2)
	v.SetJob(j)
	d := v.Plan(1000, DefaultLimits())
	if len(d.Placements) != 1 {
		t.Fatalf("reason %v", d.Reason(1))
	}
	p := d.Placements[0]
	if got := flat(p.Groups); !slices.Equal(got, []NodeID{1, 5, 3, 4}) || p.Attempt != 2 || len(p.Epochs) != 4 {
		t.Errorf("placed on %v: %+v", got, p)
	}
	if got := flat(p.Spares); !slices.Equal(got, []NodeID{6}) {
		t.Errorf("the spare that was used is replaced by %v, not by the idle node", got)
	}
}

// A small cluster has no other node: the lost one is as good as any once it is back, and better than five minutes of waiting.
func TestALostNodeThatIsGoodAgainIsTakenIfThereIsNoOther(t *testing.T) {
	v, j := begun(t, 4, 4, Request{}, 2)
	v.SetJob(j)
	if d := v.Plan(1000, DefaultLimits()); len(d.Placements) > 0 || len(d.Releases) > 0 {
		t.Fatalf("placements %+v, releases %v while the node is down", d.Placements, d.Releases)
	}
	keep := *j.Keep
	keep.Ending = nil
	j.Keep = &keep
	v.SetJob(j)
	back := v.nodes[2].Node
	back.State, back.Epoch = NodeUp, back.Epoch+1
	back.UsedCPUs, back.UsedGPUs, back.UsedMemoryMB, back.Owners = nil, nil, 0, 0
	v.SetNode(back)
	d := v.Plan(2000, DefaultLimits())
	if len(d.Placements) != 1 || !slices.Equal(flat(d.Placements[0].Groups), []NodeID{1, 2, 3, 4}) {
		t.Fatalf("placements %+v, reason %v", d.Placements, d.Reason(1))
	}
}

func TestTheLostNodesBlockComesFirst(t *testing.T) {
	v, j := begun(t, 6, 2, Request{}, 2)
	for id, block := range map[NodeID]string{1: "a", 2: "b", 3: "a", 4: "a", 5: "b"} {
		n := v.nodes[id].Node
		n.Block = block
		v.SetNode(n)
	}
	v.SetJob(j)
	if got := flat(v.Plan(1000, DefaultLimits()).Placements[0].Groups); !slices.Equal(got, []NodeID{1, 5}) {
		t.Errorf("placed on %v", got)
	}
}

// From the end of an attempt on, the node that replaces a lost one is nobody else's, though the survivors still end their tasks.
func TestTheReplacementIsKeptFromOthersWhileSurvivorsEndTheirTasks(t *testing.T) {
	v, j := begun(t, 4, 3, Request{}, 2)
	j.Keep.Ending, j.Keep.Kept = []NodeID{1, 2, 3}, nil
	v.SetJob(j)
	v.SetJob(gang(2, 1, 8, 60))
	d := v.Plan(1000, DefaultLimits())
	if len(d.Placements) > 0 || !slices.Equal(d.Promised, []NodeID{4}) || d.Reason(2).Code != Resources {
		t.Fatalf("placements %+v, promised %v, reason of the other %v", d.Placements, d.Promised, d.Reason(2))
	}
	keep := *j.Keep
	keep.Ending, keep.Kept = []NodeID{2}, []NodeID{3, 1}
	j.Keep = &keep
	v.SetJob(j)
	d = v.Plan(1000, DefaultLimits())
	if len(d.Placements) != 1 || !slices.Equal(flat(d.Placements[0].Groups), []NodeID{1, 4, 3}) {
		t.Fatalf("placements %+v, reason %v", d.Placements, d.Reason(1))
	}
	// A job that does not stop itself on the lost node waits for a proof, and keeps the node meanwhile.
	proven := keep
	proven.Proven = true
	j.Keep = &proven
	v.SetJob(j)
	if d = v.Plan(1000, DefaultLimits()); len(d.Placements) > 0 || !slices.Equal(d.Promised, []NodeID{4}) {
		t.Fatalf("placements %+v, promised %v", d.Placements, d.Promised)
	}
}

func TestTheNextNodeThatFitsIsTheFailedJobs(t *testing.T) {
	v, j := begun(t, 4, 3, Request{}, 2)
	other := v.nodes[4].Node
	free := other
	other.UsedCPUs, other.UsedGPUs, other.Owners = upTo(64), upTo(8), 1
	v.SetNode(other)
	v.SetClaim(Claim{Job: 9, End: 60_000, Groups: []Group{{Nodes: []NodeID{4}, CPUs: upTo(64), GPUs: upTo(8), Tasks: 1}}})
	v.SetJob(j)
	first := gang(2, 1, 8, 60)
	first.Priority = 100
	v.SetJob(first)
	d := v.Plan(1000, DefaultLimits())
	if why := d.Reason(1); len(d.Placements) > 0 || why.Code != Resources || !strings.Contains(why.Sentence, "in place of n2: needs 1 node with 8 free GPUs") ||
		!strings.Contains(why.Sentence, "It keeps 2 nodes until 1970-01-01 00:05:00 UTC") {
		t.Fatalf("placements %+v, reason %v", d.Placements, why)
	}
	v.SetNode(free)
	v.RemoveClaim(9)
	d = v.Plan(2000, DefaultLimits())
	if len(d.Placements) != 1 || d.Placements[0].Job != 1 || !slices.Equal(flat(d.Placements[0].Groups), []NodeID{1, 4, 3}) {
		t.Fatalf("placements %+v", d.Placements)
	}
}

func TestNodesAreGivenBackWhenTheirTimeIsOverOrTheyAreOfNoUse(t *testing.T) {
	v, j := begun(t, 3, 3, Request{}, 2)
	v.SetJob(j)
	if d := v.Plan(1000, DefaultLimits()); len(d.Releases) > 0 || d.NextWake != 300_000 {
		t.Fatalf("released %v, next look at %d", d.Releases, d.NextWake)
	}
	d := v.Plan(300_000, DefaultLimits())
	if !slices.Equal(d.Releases, []JobID{1}) || d.LastAttempt(1) != 1 {
		t.Fatalf("released %v of attempt %d", d.Releases, d.LastAttempt(1))
	}
	v.Defer(1, 301_000) // It was proposed: not again at once.
	if d := v.Plan(300_001, DefaultLimits()); len(d.Releases) > 0 || d.NextWake != 301_000 {
		t.Fatalf("released %v, next look at %d", d.Releases, d.NextWake)
	}
	v, j = begun(t, 4, 3, Request{NodesMin: 3, GPUsPerNode: 8, Include: []string{"n2"}}, 2)
	v.SetJob(j)
	if d := v.Plan(1000, DefaultLimits()); !slices.Equal(d.Releases, []JobID{1}) {
		t.Fatalf("the job must have the lost node: %+v, %v", d, d.Reason(1))
	}
}

func TestAJobAheadIsFirstOfItsTierOnly(t *testing.T) {
	v := cluster(1, 8)
	v.SetPartitions([]Partition{{Name: "gpu", Nodes: []NodeID{1}}, {Name: "urgent", Nodes: []NodeID{1}, Tier: 5}})
	ahead, important, urgent := gang(3, 1, 8, 60), gang(1, 1, 8, 60), gang(4, 1, 8, 60)
	ahead.Ahead, important.Priority, urgent.Partitions = true, 1<<32-1, []string{"urgent"}
	v.SetJob(ahead)
	v.SetJob(important)
	if d := v.Plan(0, DefaultLimits()); d.Placements[0].Job != 3 {
		t.Errorf("placed first: %d", d.Placements[0].Job)
	}
	v.SetJob(urgent)
	if d := v.Plan(0, DefaultLimits()); d.Placements[0].Job != 4 {
		t.Errorf("placed first: %d", d.Placements[0].Job)
	}
}

func TestAnotherMakesWayForAJobThatLostANode(t *testing.T) {
	v, j := begun(t, 4, 3, Request{}, 2)
	told := Yield{SavedAt: 0, GraceS: 30}
	runs(v, 5, Never, told, 4)
	v.SetJob(j)
	if d := v.Plan(1000, DefaultLimits()); len(d.Preemptions) != 0 {
		t.Fatalf("a job that may not has another one ended: %+v", d.Preemptions)
	}
	j.Preempts, j.PreemptS = []string{"low"}, 1_000_000
	v.SetJob(j)
	d := v.Plan(2000, DefaultLimits())
	if len(d.Preemptions) != 1 || d.Preemptions[0].Job != 1 || !slices.Equal(d.Preemptions[0].Victims, []JobID{5}) || !slices.Equal(d.Preemptions[0].Nodes, []NodeID{4}) {
		t.Fatalf("%+v, reason %v", d.Preemptions, d.Reason(1))
	}
	told.For = 1
	runs(v, 5, Never, told, 4)
	if d := v.Plan(3000, DefaultLimits()); len(d.Preemptions)+len(d.Placements) != 0 {
		t.Fatalf("it is asked again: %+v", d)
	}
	n := v.nodes[4].Node
	n.UsedCPUs, n.UsedGPUs, n.Owners = nil, nil, 0
	v.SetNode(n)
	v.RemoveClaim(5)
	back := gang(5, 1, 8, Unlimited) // It does not get its node back, though it comes first.
	back.Ahead, back.Priority = true, ^uint32(0)
	v.SetJob(back)
	if d := v.Plan(32_000, DefaultLimits()); len(d.Placements) != 1 || !slices.Equal(flat(d.Placements[0].Groups), []NodeID{1, 4, 3}) {
		t.Fatalf("%+v, reason %v", d.Placements, d.Reason(1))
	}
}

// The job's shape as a whole is NodeNotAvail here, which once made the planner panic while it worded the reason.
func TestAHeterogeneousJobWaitsForAReplacementThatTheClusterLacks(t *testing.T) {
	one := Request{NodesMin: 1, GPUsPerNode: 8}
	v, j := begun(t, 2, 2, Request{}, 2)
	j.Request = Request{Components: []Request{one, one}}
	j.Keep.Groups = slices.Repeat(j.Keep.Groups, 2)
	j.Keep.Groups[0].Nodes = []NodeID{1}
	j.Keep.Groups[1].Nodes, j.Keep.Groups[1].Component = []NodeID{2}, 1
	v.SetJob(j)
	if got := v.Plan(1000, DefaultLimits()).Reason(1); got.Code != Resources || !strings.Contains(got.Sentence, "n2") {
		t.Errorf("reason %+v", got)
	}
}

func TestTheNodesThatAJobKeepsAreNeitherFreeNorInItsWay(t *testing.T) {
	for _, components := range [][]Request{nil, {{NodesMin: 2, GPUsPerNode: 8}, {NodesMin: 1, GPUsPerNode: 8}}} {
		v, j := begun(t, 3, 3, Request{}, 2)
		j.Request.Components = components
		v.SetJob(j)
		got := v.Obstacles(0, 1, v.Plan(0, DefaultLimits()).Reservations)
		if len(got) != 2 || got[0].Sentence != "kept for its restart" || !slices.Equal(got[0].Nodes, []NodeID{1, 3}) || len(got[1].Nodes) != 1 {
			t.Errorf("with %d components: %+v", len(components), got)
		}
	}
}
