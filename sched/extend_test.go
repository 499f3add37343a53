package sched

import (
	"slices"
	"testing"
)

// extendBesideAQueue has a job on n1 and n2 ask for nodes, while n3 is free and another job waits. It returns the nodes that the first gets.
func extendBesideAQueue(t *testing.T, waiting Job, ask Extension) []NodeID {
	t.Helper()
	v, running := cluster(4, 8), gang(1, 2, 8, 7200)
	own := placementOf(v, running)
	start(v, *own, 7300_000)
	other := gang(2, 1, 8, 600)
	other.Request.Include = []string{"n4"}
	start(v, *placementOf(v, other), 600_000)
	v.SetJob(waiting)
	ask.Job, ask.Partition, ask.Groups = running, "gpu", own.Groups
	v.SetExtensions([]Extension{ask})
	for _, e := range v.Plan(1000, DefaultLimits()).Extended {
		return flat(slices.Concat(e.Nodes.Groups, e.Nodes.Spares))
	}
	return nil
}

func TestGrowthDelaysNoBackfillReservation(t *testing.T) {
	if got := extendBesideAQueue(t, gang(3, 2, 8, 600), Extension{Add: 1}); got != nil {
		t.Errorf("it grows onto %v, which another job needs in ten minutes", got)
	}
	if got := extendBesideAQueue(t, gang(3, 4, 8, 600), Extension{Add: 1}); !slices.Equal(got, []NodeID{3}) {
		t.Errorf("it grows onto %v, although the other job waits for its end", got)
	}
}

func TestAReplacementGoesAheadOfTheQueue(t *testing.T) {
	ask := Extension{Replacement: Replacement{Leave: []NodeID{2}}}
	if got := extendBesideAQueue(t, gang(3, 1, 8, 600), ask); !slices.Equal(got, []NodeID{3}) {
		t.Errorf("it gets %v", got)
	}
}

func TestARunningJobPreemptsOnceForEachLostNodeUntilItsReservationEnds(t *testing.T) {
	v, job := cluster(5, 8), high(1, 3, 3600)
	own := placementOf(v, job)
	start(v, *own, hour)
	v.SetWindows([]Window{{Name: "r", Nodes: []NodeID{1, 2, 3, 4, 5}, Spans: []Span{{0, hour}}}})
	runs(v, 2, Never, Yield{GraceS: 300, For: 1}, 4)
	runs(v, 3, Never, Yield{GraceS: 30}, 5)
	job.Windows, job.Windowed, job.TimeLimitS = []string{"r"}, true, 3599
	victimsFor := func(lost ...NodeID) (victims []JobID) {
		v.SetExtensions([]Extension{{Replacement: Replacement{Job: job, Partition: "gpu", Groups: own.Groups, Leave: lost}}})
		for _, p := range v.Plan(1000, DefaultLimits()).Preemptions {
			victims = append(victims, p.Victims...)
		}
		return victims
	}
	if one, two := victimsFor(2), victimsFor(2, 3); one != nil || !slices.Equal(two, []JobID{3}) {
		t.Errorf("beside job 2, which has notice, one lost node costs %v, and two cost %v", one, two)
	}
}

func TestARestartGrowsAnElasticJobOntoNodesThatNoOtherJobAwaits(t *testing.T) {
	for _, c := range []struct {
		waitingNodes uint32
		want         int
	}{{0, 3}, {2, 2}} {
		v, job := cluster(4, 8), gang(1, 2, 8, 7200)
		own := placementOf(v, job)
		start(v, *own, 7300_000)
		other := gang(2, 1, 8, 600)
		other.Request.Include = []string{"n4"}
		start(v, *placementOf(v, other), 600_000)
		if c.waitingNodes > 0 {
			v.SetJob(gang(3, c.waitingNodes, 8, 600))
		}
		v.Plan(1000, DefaultLimits())
		job.Attempt, job.Request.NodesMax = 2, 4
		job.Keep = &Keep{Partition: "gpu", Groups: own.Groups, Kept: flat(own.Groups), Until: 300_000, Elastic: true}
		v.SetJob(job)
		if placed := v.Plan(2000, DefaultLimits()).Placements; len(placed) != 1 || len(flat(placed[0].Groups)) != c.want {
			t.Errorf("beside a job that waits for %d nodes: %+v, want %d nodes", c.waitingNodes, placed, c.want)
		}
	}
}

func TestARestartGrowsAnElasticJobOnlyWithinItsLimit(t *testing.T) {
	v, job := cluster(4, 8), gang(1, 2, 8, 7200)
	own := placementOf(v, job)
	start(v, *own, 7300_000)
	lab := Quota{Name: ofLab.Quota, Code: AssociationLimit, Most: none(), Each: none(), BoundsEach: true}
	lab.Each.GPUs = 24
	v.SetQuota(lab)
	job.Attempt, job.Request.NodesMax, job.Draws = 2, 4, []Draw{ofLab}
	job.Keep = &Keep{Partition: "gpu", Groups: own.Groups, Kept: flat(own.Groups), Until: 300_000, Elastic: true}
	v.SetJob(job)
	if placed := v.Plan(2000, DefaultLimits()).Placements; len(placed) != 1 || len(flat(placed[0].Groups)) != 3 {
		t.Errorf("%+v", placed)
	}
}

func TestARoleGrowsByWholeGroupsAndBehindTheQueueUnlessItIsUrgent(t *testing.T) {
	for _, c := range []struct {
		growth       Growth
		waitingNodes uint32
		want         []NodeID
	}{
		{Growth{Groups: 2, GroupSize: 1}, 4, []NodeID{3}},
		{Growth{Groups: 1, GroupSize: 2}, 4, nil},
		{Growth{Groups: 1, GroupSize: 1}, 1, nil},
		{Growth{Groups: 1, GroupSize: 1}, 2, nil},
		{Growth{Groups: 1, GroupSize: 1, IsUrgent: true}, 1, []NodeID{3}},
	} {
		if got := extendBesideAQueue(t, gang(3, c.waitingNodes, 8, 600), Extension{Growth: &c.growth}); !slices.Equal(got, c.want) {
			t.Errorf("%+v beside a job of %d nodes gets %v, want %v", c.growth, c.waitingNodes, got, c.want)
		}
	}
}
