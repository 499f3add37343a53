package server

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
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

func TestKeysAreRefusedBelowTheirLevel(t *testing.T) {
	c := newClusterAt(t, 1, level.IdempotencyKeys-1)
	c.join("n1")
	jobs := c.user(1000, "alice").Jobs()
	_, err := jobs.SubmitJobs(t.Context(), keyedRequest(""))
	if errdetail.Reason(err) != "LEVEL_TOO_LOW" || !strings.Contains(errdetail.Sentence(err), "raise the level") {
		t.Errorf("with a key: %v", err)
	}
	// The other conveniences leave no trace in the log.
	job := &apiv1.JobSubmission{ScriptText: "#!/bin/sh\n", Env: map[string]string{"A": "1"}, Spec: &apiv1.JobSpec{WorkDir: "/tmp"}}
	answer, err := jobs.SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}})
	if err != nil || answer.Results[0].JobId == 0 {
		t.Errorf("without a key: %v, %v", answer, err)
	}
}
