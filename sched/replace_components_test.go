package sched

import (
	"slices"
	"strings"
	"testing"
)

// smallAndLarge asks for one node without GPUs, and for others with all of theirs.
func smallAndLarge(largeNodes uint32) Request {
	return Request{Components: []Request{{NodesMin: 1}, {NodesMin: largeNodes, GPUsPerNode: 8}}}
}

func nodesOfComponent(groups []Group, component uint32) []NodeID {
	return flat(slices.DeleteFunc(slices.Clone(groups), func(g Group) bool { return g.Component != component }))
}

func TestARestartHasTheSizesThatTheJobNowAsksFor(t *testing.T) {
	for _, c := range []struct {
		size int
		want []NodeID // nil if it cannot restart in place
	}{{2, []NodeID{1, 2}}, {3, []NodeID{1, 2, 4}}, {4, []NodeID{1, 2, 6, 4}}, {5, nil}} {
		v, j := begun(t, 6, 0, smallAndLarge(4), 3)
		had := nodesOfComponent(j.Keep.Groups, 1)
		if !slices.Equal(had, []NodeID{1, 2, 3, 4}) {
			t.Fatalf("it ran on %v", had)
		}
		j.Request, j.Keep.Sizes = smallAndLarge(uint32(c.size)), []int{0, c.size}
		v.SetJob(j)
		d := v.Plan(1000, DefaultLimits())
		var got []NodeID
		for _, p := range d.Placements {
			got = nodesOfComponent(p.Groups, 1)
		}
		if !slices.Equal(got, c.want) || (c.want == nil) != (len(d.Releases) > 0) {
			t.Errorf("size %d: placed on %v, want %v; releases %v", c.size, got, c.want, d.Releases)
		}
	}
}

func TestSparesOfAHeterogeneousJobAreLikeItsLargestNodesAndServeEveryComponent(t *testing.T) {
	v, j := cluster(4, 8), gang(1, 1, 8, 3600)
	j.Request = smallAndLarge(2)
	j.Request.Spares = 1
	own := placementOf(v, j)
	start(v, *own, hour)
	job := Replacement{Job: j, Partition: "gpu", Groups: own.Groups}
	extend := func(ask Extension) Placement {
		v.SetExtensions([]Extension{ask})
		found := v.Plan(1000, DefaultLimits()).Extended
		if len(found) != 1 {
			t.Fatalf("%+v gets %+v", ask, found)
		}
		return found[0].Nodes
	}
	job.Spares = extend(Extension{Replacement: job, Add: 1, Refills: true}).Spares
	if len(job.Spares) != 1 || job.Spares[0].GPUs.Count() != 8 {
		t.Fatalf("spares %+v", job.Spares)
	}
	start(v, Placement{Job: 1, Groups: job.Spares}, hour)
	job.Spares[0].Component = 0 // The state does not store it.
	for component := range uint32(2) {
		leaving := job
		leaving.Leave = nodesOfComponent(own.Groups, component)[:1]
		growth := &Growth{Component: component, Groups: 1, GroupSize: 1}
		for _, ask := range []Extension{{Replacement: leaving}, {Replacement: job, Growth: growth}} {
			if got := extend(ask).Groups; !slices.Equal(nodesOfComponent(got, component), flat(job.Spares)) || got[0].Tasks != 1 {
				t.Errorf("component %d gets %+v", component, got)
			}
		}
	}
}

func TestAHeterogeneousJobWaitsForANodeLikeTheOneThatItLost(t *testing.T) {
	v, j := begun(t, 4, 0, smallAndLarge(2), 2)
	other := gang(2, 1, 8, 600)
	other.Request.Include = []string{"n4"}
	start(v, *placementOf(v, other), 600_000)
	v.SetJob(j)
	d := v.Plan(1000, DefaultLimits())
	if why := d.Reason(1).Sentence; !strings.Contains(why, "8 free GPUs") || !strings.Contains(why, "none is free now") {
		t.Errorf("it waits because it %s", why)
	}
	for _, o := range v.Obstacles(1000, 1, d.Reservations) {
		if strings.Contains(o.Sentence, "free now") {
			t.Errorf("nodes %v: %s", o.Nodes, o.Sentence)
		}
	}
}
