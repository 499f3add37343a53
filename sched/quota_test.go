package sched

import (
	"strings"
	"testing"
)

func none() Use {
	return Use{NoLimit, NoLimit, NoLimit, NoLimit, NoLimit, NoLimit, NoLimit, NoLimit}
}

func TestAQuotaHoldsItsJobsBackAndNobodyElse(t *testing.T) {
	v := cluster(4, 8)
	most := none()
	most.GPUs = 12
	v.SetQuota(Quota{Name: "account physics", Code: AssociationLimit, Most: most, Used: Use{GPUs: 3}})
	for id := JobID(1); id <= 3; id++ {
		j := gang(id, 1, 4, 60+uint32(id))
		j.Draws = []Draw{{Quota: "account physics"}}
		v.SetJob(j)
	}
	v.SetJob(gang(4, 2, 8, Unlimited))
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 3 || d.Placements[2].Job != 4 || len(d.Reservations) != 0 {
		t.Fatalf("%+v, promised %+v", d.Placements, d.Reservations)
	}
	want := Reason{AssociationLimit, "needs 4 GPUs; account physics may have 12 GPUs at a time; 11 GPUs in use"}
	if got := d.Reason(3); got != want {
		t.Errorf("reason %+v", got)
	}
	v.SetQuota(Quota{Name: "account physics", Code: AssociationLimit, Most: most})
	if !v.Dirty() {
		t.Error("not dirty after a quota has room")
	}
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 4 {
		t.Errorf("with room in the quota: %+v", d.Placements)
	}
	v.RemoveQuota("account physics")
	v.SetJob(gang(5, 1, 1, 60))
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 5 {
		t.Errorf("without the quota: %+v", d.Placements)
	}
}

func TestTheUseOfAQuotaInASentenceDoesNotMakeItNew(t *testing.T) {
	v := cluster(1, 8)
	most := none()
	most.GPUSeconds = 3600
	q := Quota{Name: "user ann", Code: AssociationLimit, Most: most, Used: Use{GPUSeconds: 3000}}
	v.SetQuota(q)
	j := gang(1, 1, 1, 1800)
	j.Draws = []Draw{{Quota: "user ann"}}
	v.SetJob(j)
	changes, _ := v.Plan(0, DefaultLimits()).Changes(10)
	if got := changes[1].Sentence; got != "needs 0.5 GPU-hours; user ann may use 1 GPU-hour in total; 0.8 GPU-hours used or committed to running jobs" {
		t.Errorf("%q", got)
	}
	j.Shown = changes[1]
	v.SetJob(j)
	q.Used.GPUSeconds = 3600
	v.SetQuota(q)
	if changes, _ := v.Plan(0, DefaultLimits()).Changes(10); len(changes) > 0 {
		t.Errorf("written again: %v", changes)
	}
	q.Most.GPUSeconds = 3601
	v.SetQuota(q)
	if changes, _ := v.Plan(0, DefaultLimits()).Changes(10); len(changes) != 1 {
		t.Errorf("a new bound is not told: %v", changes)
	}
}

func TestNodesUpToWhatAQuotaAllows(t *testing.T) {
	v := cluster(8, 8)
	most := none()
	most.Nodes = 5
	v.SetQuota(Quota{Name: "qos short", Code: QosLimit, Most: most, Used: Use{Nodes: 2}})
	j := gang(1, 2, 8, 60)
	j.Request.NodesMax, j.Draws = 8, []Draw{{Quota: "qos short"}}
	v.SetJob(j)
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 1 || len(d.Placements[0].Groups[0].Nodes) != 3 {
		t.Fatalf("%+v", d.Placements)
	}
}

func TestLicencesAreCountedInUnits(t *testing.T) {
	v := cluster(8, 8)
	most := none()
	most.Units = 5
	v.SetQuota(Quota{Name: "licence matlab", Code: Licenses, Most: most})
	for id := JobID(1); id <= 3; id++ {
		j := gang(id, 1, 1, 60)
		j.Draws = []Draw{{Quota: "licence matlab", Units: 2}}
		v.SetJob(j)
	}
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 2 || d.Reason(3).Code != Licenses || !strings.Contains(d.Reason(3).Sentence, "needs 2 units") {
		t.Fatalf("%+v, %v", d.Placements, d.Reason(3))
	}
}

func TestElementsOfOneJobArePlacedOneByOne(t *testing.T) {
	v := cluster(2, 8)
	j := gang(1, 1, 4, 60)
	j.Elements = 1_000_000
	v.SetJob(j)
	v.SetJob(gang(2, 1, 1, 60))
	d := v.Plan(0, DefaultLimits())
	if len(d.Placements) != 4 || d.Considered != 6 {
		t.Fatalf("%d placed, %d considered", len(d.Placements), d.Considered)
	}
	for i, p := range d.Placements {
		if p.Job != 1 || p.Element != uint32(i) {
			t.Errorf("placement %d: %+v", i, p)
		}
	}
	j.Elements = 3
	v.SetJob(j)
	if d := v.Plan(0, DefaultLimits()); len(d.Placements) != 4 || d.Placements[3].Job != 2 {
		t.Errorf("%+v", d.Placements)
	}
}

func TestTheUseOfAQuotaIsIgnoredWhateverTheWording(t *testing.T) {
	reason := func(message string) Reason { return Reason{AssociationLimit, message} }
	v := verdict{quota: true, rest: reason("lab has 8 GPUs (7 taken; wait)"), stem: "lab has 8 GPUs ("}
	if !v.tells(reason("lab has 8 GPUs (5 taken; wait)")) || v.tells(reason("lab has 9 GPUs (7 taken; wait)")) {
		t.Error("only a new bound makes a new reason")
	}
}
