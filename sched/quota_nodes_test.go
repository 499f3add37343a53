package sched

import (
	"slices"
	"testing"
)

func nodeQuota(most, used uint64) Quota {
	q := Quota{Name: ofLab.Quota, Code: AssociationLimit, Most: none(), Used: Use{Nodes: used}, CountsNodesOnce: true}
	q.Most.Nodes = most
	return q
}

func labJob(id JobID, nodes, gpus, limitS uint32) Job {
	j := gang(id, nodes, gpus, limitS)
	j.Draws = []Draw{ofLab}
	return j
}

// runInLab has a job of the lab use one GPU of a node for an hour.
func runInLab(v *View, id JobID, node NodeID) {
	groups := []Group{{Nodes: []NodeID{node}, CPUs: upTo(1), GPUs: upTo(1), Tasks: 1}}
	start(v, Placement{Job: id, Groups: groups}, 3_600_000)
	v.SetClaim(Claim{Job: id, End: 3_600_000, Groups: groups, Draws: []Draw{ofLab}, Use: Use{Jobs: 1, Nodes: 1}})
}

func TestJobsThatShareANodeCountOnce(t *testing.T) {
	for countsOnce, want := range map[bool]int{true: 16, false: 2} {
		v := cluster(4, 8)
		quota := nodeQuota(2, 0)
		quota.CountsNodesOnce = countsOnce
		v.SetQuota(quota)
		for id := range JobID(20) {
			v.SetJob(labJob(id+1, 1, 1, 60))
		}
		d := v.Plan(0, DefaultLimits())
		if len(d.Placements) != want || d.Reason(20).Code != AssociationLimit {
			t.Errorf("counting once (%v): %d jobs start, want %d; the last waits for %v", countsOnce, len(d.Placements), want, d.Reason(20))
		}
	}
}

func TestAJobAtTheLimitGoesToTheNodesThatAreCounted(t *testing.T) {
	for nodes, want := range map[uint32][]NodeID{1: {4}, 2: {1, 4}} {
		v := cluster(4, 8)
		start(v, Placement{Job: 8, Groups: []Group{{Nodes: []NodeID{1, 2}, CPUs: upTo(7), GPUs: upTo(7)}}}, 60_000) // These fit best.
		runInLab(v, 9, 4)
		v.SetQuota(nodeQuota(uint64(nodes), 1))
		v.SetJob(labJob(1, nodes, 1, 60))
		d := v.Plan(0, DefaultLimits())
		if len(d.Placements) != 1 || !slices.Equal(slices.Sorted(slices.Values(nodesOfGroups(d.Placements[0].Groups))), want) {
			t.Errorf("a job of %d nodes: %+v, reason %v", nodes, d.Placements, d.Reason(1))
		}
	}
}

func TestSharingANodeDoesNotKeepItFromAnEarlierJob(t *testing.T) {
	v := cluster(2, 8)
	runInLab(v, 9, 1)
	v.SetQuota(nodeQuota(1, 1))
	v.SetJob(labJob(1, 1, 8, 60))
	v.SetJob(labJob(2, 1, 1, 7200))
	v.SetJob(labJob(3, 1, 1, 1800))
	if d := v.Plan(0, DefaultLimits()); !slices.Equal(placedJobs(d), []JobID{3}) {
		t.Errorf("placed %v; only job 3 ends before job 1 can start", placedJobs(d))
	}
}

func TestARestartNeedsNoQuotaForANodeThatItShares(t *testing.T) {
	v := cluster(2, 8)
	runInLab(v, 9, 1)
	v.SetQuota(nodeQuota(1, 1))
	groups := []Group{{Nodes: []NodeID{1}, CPUs: upTo(2).without(upTo(1)), GPUs: upTo(2).without(upTo(1)), Tasks: 1}}
	j := labJob(1, 1, 1, 3600)
	j.Attempt, j.Keep = 2, &Keep{Partition: "gpu", Until: 300_000, Groups: groups}
	v.SetJob(j)
	quotas := restartQuotas{holds: &quotaHolds{table: &v.quotas, obstacles: obstacleIndex{}}}
	q := queryFor(v.jobs[1])
	elsewhere := []Group{{Nodes: []NodeID{2}, CPUs: upTo(1), GPUs: upTo(1), Tasks: 1}}
	if short := quotas.secure(q, groups, nil); short != nil {
		t.Errorf("on the shared node: %v", short.reason)
	}
	if quotas.secure(q, elsewhere, nil) == nil {
		t.Error("a second node is within a limit of one")
	}
}

func TestElementsOfAnArrayShareANodeInOnePass(t *testing.T) {
	v := cluster(2, 8)
	v.SetQuota(nodeQuota(1, 0))
	array := labJob(1, 1, 1, 60)
	array.Elements = 20
	v.SetJob(array)
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 8 {
		t.Errorf("%d elements start on a node with 8 GPUs", len(d.Placements))
	}
}

// blockedClasses has so many kinds of job wait for an account whose 100 nodes are full: of GPUs if each has one, else of memory.
func blockedClasses(classes JobID, gpus int, countsOnce bool) *View {
	v := cluster(10_000, gpus)
	for id := range JobID(100) {
		runInLab(v, 5000+id, NodeID(id+1))
		n := v.nodes[NodeID(id+1)].Node
		n.UsedMemoryMB = n.MemoryMB
		v.SetNode(n)
	}
	quota := nodeQuota(100, 100)
	quota.CountsNodesOnce = countsOnce
	v.SetQuota(quota)
	for id := range classes {
		j := labJob(id+1, 1, 1, 60+uint32(id))
		j.Request.MemoryPerNodeMB = 1
		v.SetJob(j)
	}
	v.Plan(0, DefaultLimits())
	return v
}

func TestClassesThatWaitAtALimitOnFullNodesAllocateNothingToLookAtThem(t *testing.T) {
	allocations := func(countsOnce bool) float64 {
		v := blockedClasses(300, 1, countsOnce)
		return testing.AllocsPerRun(2, func() { v.Plan(0, DefaultLimits()) })
	}
	if once, each := allocations(true), allocations(false); once > each+150 {
		t.Errorf("a pass allocates %v times if shared nodes count once, and %v times otherwise", once, each)
	}
}

func BenchmarkClassesThatWaitAtALimitOnNodes(b *testing.B) {
	b.Run("for each job", func(b *testing.B) { benchmarkPlan(b, blockedClasses(1000, 1, false), DefaultLimits()) })
	b.Run("once", func(b *testing.B) { benchmarkPlan(b, blockedClasses(1000, 1, true), DefaultLimits()) })
	b.Run("once with free GPUs", func(b *testing.B) { benchmarkPlan(b, blockedClasses(1000, 8, true), DefaultLimits()) })
}
