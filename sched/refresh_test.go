package sched

import "testing"

// The first job is promised as many nodes as it needs at its time, and of those that suffice the ones that are busy until then: on a node that is free
// now and not needed then a long job may start at once. Keeping free ones for the first made jobs of the CTC-SP2 trace wait 8 % longer than the textbook's
// EASY, which counts processors; without that both decide the same, job by job.
func TestAPromiseLeavesWhatIsFreeNowToOthersIfItCan(t *testing.T) {
	for name, first := range map[string]Request{
		"whole nodes":           {NodesMin: 2, GPUsPerNode: 8},
		"tasks, wherever it is": {Tasks: 16, CPUsPerTask: 8},
	} {
		v := cluster(3, 8)
		alone := func(id JobID, limitS uint32) Job {
			return Job{ID: id, Attempt: 1, Partitions: []string{"gpu"}, TimeLimitS: limitS, Request: Request{NodesMin: 1, Whole: true}}
		}
		for id := JobID(1); id <= 3; id++ {
			v.SetJob(alone(id, 100))
			start(v, v.Plan(0, DefaultLimits()).Placements[0], 100_000)
		}
		free := v.nodes[1].Node // Job 1 has ended: the free node is the first in order.
		free.UsedCPUs, free.UsedGPUs, free.Owners = nil, nil, 0
		v.SetNode(free)
		v.RemoveClaim(1)
		v.SetJob(Job{ID: 4, Attempt: 1, Partitions: []string{"gpu"}, TimeLimitS: 1000, Request: first})
		v.SetJob(alone(5, 1000))
		v.SetJob(alone(6, 1000))
		d := v.Plan(1000, DefaultLimits())
		if len(d.Placements) != 1 || d.Placements[0].Job != 5 {
			t.Errorf("%s: placed %+v; of three nodes the first job needs two in 99 s: one is for job 5 now", name, d.Placements)
		}
		if len(d.Reservations) == 0 || d.Reservations[0].Job != 4 || d.Reservations[0].Start != 100_000 {
			t.Errorf("%s: promised %+v", name, d.Reservations)
		}
	}
}

// A job ends long before its limit. The first that waits gains by that. The promise of the second stays where it was, so a short job may fill the hole: if all
// followed every early end all would wait longer: see docs/operator/simulator.md.
func TestOnlyTheFirstPromiseFollowsEarlyEnds(t *testing.T) {
	v := cluster(2, 8)
	for id, limitS := range []uint32{1000, 100} {
		v.SetJob(gang(JobID(id+1), 1, 8, limitS))
		start(v, v.Plan(0, DefaultLimits()).Placements[0], Time(limitS)*1000)
	}
	v.SetJob(gang(3, 2, 8, 500))
	v.SetJob(gang(4, 2, 8, 500))
	v.Plan(1000, DefaultLimits())
	free := v.nodes[1].Node
	free.UsedCPUs, free.UsedGPUs, free.Owners = nil, nil, 0
	v.SetNode(free)
	v.RemoveClaim(1)
	v.SetJob(gang(5, 1, 8, 200))
	d := v.Plan(10_000, DefaultLimits())
	if r := d.Reservations; len(r) != 3 || r[0].Start != 100_000 || r[1].Start != 1_500_000 || r[2].Start != 600_000 {
		t.Errorf("placed %+v, promised %+v", d.Placements, r)
	}
}
