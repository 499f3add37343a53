package sched

import (
	"slices"
	"strings"
	"testing"
)

// labQuota is an account that may have some GPUs and has some in use.
func labQuota(most, used uint64) Quota {
	q := Quota{Name: ofLab.Quota, Code: AssociationLimit, Most: none(), Used: Use{GPUs: used}}
	q.Most.GPUs = most
	return q
}

func placedJobs(d *Decisions) (ids []JobID) {
	for _, p := range d.Placements {
		ids = append(ids, p.Job)
	}
	return ids
}

func TestARestartingJobKeepsItsShareOfEveryQuota(t *testing.T) {
	tests := map[string]struct {
		code  Code
		units uint64
		limit func(*Use)
	}{
		"GPUs":           {AssociationLimit, 0, func(most *Use) { most.GPUs = 16 }},
		"GPU time":       {AssociationLimit, 0, func(most *Use) { most.GPUSeconds = 16 * 3600 }},
		"nodes":          {QosLimit, 0, func(most *Use) { most.Nodes = 2 }},
		"licence":        {Licenses, 3, func(most *Use) { most.Units = 5 }},
		"array throttle": {ArrayLimit, 0, func(most *Use) { most.Jobs = 1 }},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			v, j := begun(t, 3, 2, Request{}, 2)
			quota := Quota{Name: "limit", Code: test.code, Most: none()}
			test.limit(&quota.Most)
			v.SetQuota(quota)
			idle := v.nodes[3].Node
			partlyUsed := idle
			partlyUsed.UsedCPUs, partlyUsed.UsedGPUs, partlyUsed.Owners = upTo(1), upTo(1), 1
			v.SetNode(partlyUsed)
			rival := gang(2, 1, 1, 60)
			rival.Ahead, rival.Priority = true, ^uint32(0) // Its turn comes first.
			j.Draws = []Draw{{Quota: "limit", Units: test.units}}
			rival.Draws = j.Draws
			v.SetJob(j)
			v.SetJob(rival)
			d := v.Plan(1000, DefaultLimits())
			if len(d.Placements) > 0 || d.Reason(1).Code != Resources || d.Reason(2).Code != test.code {
				t.Fatalf("without a replacement: placed %v, reasons %v and %v", placedJobs(d), d.Reason(1), d.Reason(2))
			}
			v.SetNode(idle)
			if d = v.Plan(2000, DefaultLimits()); !slices.Equal(placedJobs(d), []JobID{1}) {
				t.Errorf("with a replacement: placed %v, reason %v", placedJobs(d), d.Reason(1))
			}
		})
	}
}

func TestARestartThatAQuotaBlocksNamesItAndComesFirst(t *testing.T) {
	v, j := begun(t, 4, 2, Request{}, 2)
	v.SetQuota(labQuota(16, 8))
	v.SetClaim(Claim{Job: 9, End: 60_000, Draws: []Draw{ofLab}, Use: Use{Jobs: 1, GPUs: 8}})
	newer := gang(2, 1, 1, 3600)
	j.Draws, newer.Draws = []Draw{ofLab}, []Draw{ofLab}
	v.SetJob(j)
	v.SetJob(newer)
	d := v.Plan(1000, DefaultLimits())
	want := Reason{AssociationLimit, "needs 16 GPUs; account lab may have 16 GPUs at a time; 8 GPUs in use; " +
		"it keeps 1 node for its restart until 1970-01-01 00:05:00 UTC"}
	if len(d.Placements)+len(d.Promised) > 0 || d.Reason(1) != want {
		t.Fatalf("placed %v, replacements %v, reason %v", placedJobs(d), d.Promised, d.Reason(1))
	}
	if why := d.Reason(2); !strings.Contains(why.Sentence, "job 1 comes first") {
		t.Errorf("reason of the newer job: %v", why)
	}
	v.RemoveClaim(9)
	v.SetQuota(labQuota(16, 0))
	if d = v.Plan(2000, DefaultLimits()); !slices.Equal(placedJobs(d), []JobID{1}) {
		t.Errorf("with capacity: placed %v, reason %v", placedJobs(d), d.Reason(1))
	}
}

func TestARestartIsNotChargedForWhatItsQuotaStillCounts(t *testing.T) {
	for most, want := range map[uint64][]JobID{8: {1}, 16: {1}, 17: {1, 2}} {
		v, j := begun(t, 4, 2, Request{}, 2)
		v.SetQuota(labQuota(most, 16))
		j.Keep.Counted = useOfPlacement(j.Keep.Groups, nil)
		newer := gang(2, 1, 1, 60)
		j.Draws, newer.Draws = []Draw{ofLab}, []Draw{ofLab}
		v.SetJob(j)
		v.SetJob(newer)
		if d := v.Plan(1000, DefaultLimits()); !slices.Equal(placedJobs(d), want) {
			t.Errorf("limit of %d GPUs: placed %v, want %v", most, placedJobs(d), want)
		}
	}
}

func TestARestartGoesWithoutSparesThatItsQuotaDoesNotAllow(t *testing.T) {
	for most, spares := range map[uint64]int{16: 0, 24: 1} {
		v, j := begun(t, 4, 2, Request{NodesMin: 2, GPUsPerNode: 8, Spares: 1}, 2)
		v.SetQuota(labQuota(most, 0))
		j.Draws = []Draw{ofLab}
		v.SetJob(j)
		d := v.Plan(1000, DefaultLimits())
		if len(d.Placements) != 1 || len(flat(d.Placements[0].Spares)) != spares {
			t.Errorf("limit of %d GPUs: placements %+v, reason %v", most, d.Placements, d.Reason(1))
		}
	}
}
