package checkpoint

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestTheTimeOfServicesIsNotLost(t *testing.T) {
	job, attempts, _ := recovered()
	job.Spec.Roles = []*apiv1.JobRole{{Name: "web", Service: true}}
	attempts[1].Resume, attempts[1].FinalState = nil, apiv1.JobState_JOB_STATE_CANCELLED
	got := Goodput(job, attempts, nil, at(9999).AsTime(), 0)
	if s := got.Split; s.UsefulMs != 370_000 || s.RecomputedMs+s.LoadingMs != 0 || len(got.Advice) > 0 {
		t.Errorf("%v", got)
	}
}

func TestOnlyTheTrainersNodeStopsTheTraining(t *testing.T) {
	for component, want := range []uint64{30_000, 0} {
		job, attempts, ledger := recovered()
		job.Spec.Roles = []*apiv1.JobRole{{Name: "trainer"}, {Name: "rollout", Service: true, Component: 1}}
		attempts[1].Membership = &apiv1.NodeMembership{Changes: []*apiv1.NodeChange{{
			Slot: new(uint32(component)), Component: new(uint32(component)), Time: at(400), ReplaceTime: at(420), RestartTime: at(430),
		}}}
		if got := Goodput(job, attempts, ledger, at(9999).AsTime(), 0).Split.ReplacingMs; got != want {
			t.Errorf("a node of component %d has cost %d ms, want %d", component, got, want)
		}
	}
}

func TestAnAddedNodeCountsFromItsArrival(t *testing.T) {
	job, attempts, ledger := recovered()
	attempts[1].Membership = &apiv1.NodeMembership{Changes: []*apiv1.NodeChange{{Time: at(400), Added: &apiv1.ReleasedResources{Gpus: 8}}}}
	if got := Goodput(job, attempts, ledger, at(9999).AsTime(), 0).DeviceSeconds.UsefulMs; got != 290*16-10*8 {
		t.Errorf("%d useful GPU seconds", got)
	}
}
