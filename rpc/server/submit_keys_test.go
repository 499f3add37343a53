package server

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func keyedRequest(requestID string) *apiv1.SubmitJobsRequest {
	job := batch("keyed")
	job.IdempotencyKey = "run-7/task-3"
	return &apiv1.SubmitJobsRequest{RequestId: requestID, Jobs: []*apiv1.JobSubmission{job}}
}

func TestKeyHoldsAtAControllerThatHasNotSeenIt(t *testing.T) {
	c := newCluster(t, 3)
	c.join("n1")
	lagging := c.members[2]
	submitOne(t, c.user(1000, "alice", lagging), "warm-up")
	lagging.lag(true)
	requestID := client.NewRequestID()
	submit := func(requestID string, at *fakeReplica) *apiv1.SubmitResult {
		t.Helper()
		answer, err := c.user(1000, "alice", at).Jobs().SubmitJobs(t.Context(), keyedRequest(requestID))
		if err != nil {
			t.Fatal(err)
		}
		return answer.Results[0]
	}
	first := submit(requestID, c.members[0])
	for _, at := range []*fakeReplica{lagging, c.members[1]} {
		if retry := submit(requestID, at); first.JobId == 0 || retry.JobId != first.JobId || retry.Repeated {
			t.Errorf("at %s a retry got %v, the request %v", at.name, retry, first)
		}
		if repeat := submit("", at); repeat.JobId != first.JobId || !repeat.Repeated {
			t.Errorf("at %s a repeat got %v, the first submission %v", at.name, repeat, first)
		}
	}
}
