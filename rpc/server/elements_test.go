package server

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// Elements are found by their array, by themselves, and by what they are; what is chosen by its state touches nothing else of the array.
func TestElementsOfArraysAreChosen(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	answer, err := alice.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{{
		Script: []byte("#!/bin/sh\n"), Spec: &apiv1.JobSpec{Name: "a", Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: "/", Array: "7,0-5"}}}})
	if err != nil || answer.Results[0].Refusal != nil {
		t.Fatal(answer, err)
	}
	array := answer.Results[0].JobId
	other := submitOne(t, alice, "other")
	some := func(list string) *apiv1.JobFilter {
		return &apiv1.JobFilter{Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: list}}}
	}
	list := func(filter *apiv1.JobFilter) (texts []string) {
		t.Helper()
		page, err := alice.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{Filter: filter, Brief: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, job := range page.Jobs {
			texts = append(texts, job.Status.ArrayIndexes)
		}
		return texts
	}
	cancel := func(filter *apiv1.JobFilter) {
		t.Helper()
		if answer, err := alice.Jobs().CancelJobs(t.Context(), &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: filter}); err != nil || len(answer.Refusals) > 0 {
			t.Fatal(answer, err)
		}
	}
	cancel(some("4,3"))
	held := &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), Elements: some("5,0").Elements, Change: &apiv1.UpdateJobRequest_Hold{Hold: true}}
	if answer, err := alice.Jobs().UpdateJob(t.Context(), held); err != nil || len(answer.Refusals) > 0 {
		t.Fatal(answer, err)
	}
	same := func(what string, got []string, want ...string) {
		t.Helper()
		if len(got) != len(want) {
			t.Errorf("%s: %q, want %q", what, got, want)
			return
		}
		for i := range got {
			if got[i] != want[i] {
				t.Errorf("%s: %q, want %q", what, got, want)
			}
		}
	}
	same("the array", list(&apiv1.JobFilter{JobIds: []uint32{array}}), "1-2,7", "3-4", "0,5")
	same("one element", list(some("4")), "3-4")
	exact, err := alice.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{array}}, ExactIds: true})
	if len(exact.GetJobs()) != 1 || exact.Jobs[0].Id != array {
		t.Errorf("the record with the array's id: %v, %v", exact, err)
	}
	pending := some("1,3,5")
	pending.States = []apiv1.JobState{apiv1.JobState_JOB_STATE_PENDING}
	same("those that wait", list(pending), "1-2,7", "0,5")
	cancel(pending)
	same("what still waits", list(&apiv1.JobFilter{States: pending.States}), "2,7", "", "0")
	cancel(&apiv1.JobFilter{JobIds: []uint32{array}})
	same("the array is cancelled", list(&apiv1.JobFilter{States: pending.States}), "")
	_ = other
}
