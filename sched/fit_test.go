package sched

import (
	"slices"
	"testing"
)

func TestTheFitterTakesTheTightestNodeAndAllocatesNothing(t *testing.T) {
	v := cluster(3, 8)
	p := v.beginPass(0, DefaultLimits())
	p.fitter.ledger.allocate(v.nodes[2], &Group{GPUs: upTo(3)}, 100, Never, nil)
	p.fitter.ledger.allocate(v.nodes[3], &Group{GPUs: upTo(6)}, 101, Never, nil)
	for gpus, want := range map[uint32][]NodeID{2: {3}, 3: {2}, 6: {1}} {
		q, s := queryAndShape(v, gang(JobID(gpus), 1, gpus, 60))
		for range 2 {
			if got := nodesOf(v, p.fitter.fit(q, s)); !slices.Equal(got, want) {
				t.Errorf("%d GPUs go to nodes %v, want %v", gpus, got, want)
			}
		}
	}
}

func TestAFailedSearchAnswersForLargerAndLongerJobsOnly(t *testing.T) {
	v := cluster(3, 8)
	p := v.beginPass(0, DefaultLimits())
	reserveGPUs(p, 1, 1, 8)
	reserveGPUs(p, 2, 2, 8)
	for i, c := range []struct {
		nodes, limitS  uint32
		fits, searches bool
	}{
		{nodes: 2, limitS: 150, searches: true},
		{nodes: 3, limitS: 150},
		{nodes: 2, limitS: 160},
		{nodes: 1, limitS: 150, fits: true, searches: true},
		{nodes: 2, limitS: 100, fits: true, searches: true},
	} {
		q, s := queryAndShape(v, gang(JobID(10+i), c.nodes, 8, c.limitS))
		before := p.fitter.work
		fits := p.fitter.fit(q, s) != nil
		if searches := p.fitter.work > before; fits != c.fits || searches != c.searches {
			t.Errorf("%+v: fits %v, searches %v", c, fits, searches)
		}
	}
}
