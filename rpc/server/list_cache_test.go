package server

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestARepeatedListingShowsEveryChange(t *testing.T) {
	_, api := newClusterWithLongQueue(t)
	list := func() []*apiv1.Job {
		page, err := api.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{Brief: true})
		if err != nil {
			t.Fatal(err)
		}
		return page.Jobs
	}
	before := list()
	cancelled := before[1].Id
	request := &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{JobIds: []uint32{cancelled}}}
	if _, err := api.Jobs().CancelJobs(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	after := list()
	if len(after) != len(before) {
		t.Fatalf("%d jobs, then %d", len(before), len(after))
	}
	for i, job := range after {
		isCancelled := job.Status.State == apiv1.JobState_JOB_STATE_CANCELLED
		if job.Id != before[i].Id || isCancelled != (job.Id == cancelled) {
			t.Fatalf("at the place of job %d is %v", before[i].Id, job)
		}
	}
}
