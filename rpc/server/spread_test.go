package server

import (
	"context"
	"slices"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestAChangeOfManyJobsTakesSeveralEntriesAndIsDoneOnce(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	job := batch("many")
	job.Spec.Requeue = true
	var ids []uint32
	for range 3 {
		request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: slices.Repeat([]*apiv1.JobSubmission{job}, 500)}
		answer, err := alice.Jobs().SubmitJobs(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		for _, result := range answer.Results {
			ids = append(ids, result.JobId)
		}
	}
	expect := func(when string, want apiv1.JobState) {
		t.Helper()
		view := c.members[0].View()
		if counts := view.JobCounts(); counts[want] != len(ids) {
			t.Fatalf("%s: the jobs are %v", when, counts)
		}
		if view.Job(ids[0]).Revision.Index == view.Job(ids[len(ids)-1]).Revision.Index {
			t.Errorf("%s: one entry has changed all jobs", when)
		}
	}
	cancellation := &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{Names: []string{"many"}}}
	cancel := func() {
		t.Helper()
		if answer, err := alice.Jobs().CancelJobs(t.Context(), cancellation); err != nil || !slices.Equal(answer.JobIds, ids) {
			t.Fatalf("%d jobs were cancelled: %v", len(answer.GetJobIds()), err)
		}
	}
	cancel()
	expect("after the cancellation", apiv1.JobState_JOB_STATE_CANCELLED)
	cancel() // The filter selects nothing now, and the answer is the first.

	requeue := &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), JobIds: ids, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}
	if answer, err := alice.Jobs().UpdateJob(t.Context(), requeue); err != nil || len(answer.Refusals) > 0 {
		t.Fatalf("requeue: %v, %v", answer, err)
	}
	cancel()
	expect("after the requeue and the repeated cancellation", apiv1.JobState_JOB_STATE_PENDING)
}

// Each array is a list of elements, and a command takes eight lists.
func TestACancellationThatWasCutShortIsCompletedByItsRepetition(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	array := batch("many")
	array.Spec.Array = "0-1"
	submit := func(count int) {
		t.Helper()
		request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: slices.Repeat([]*apiv1.JobSubmission{array}, count)}
		if _, err := alice.Jobs().SubmitJobs(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	pending := func() int { return c.members[0].View().JobCounts()[apiv1.JobState_JOB_STATE_PENDING] }
	submit(400)
	all := pending()

	cancellation := &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{Names: []string{"many"}}}
	for limit := time.Millisecond; ; limit += time.Millisecond {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		_, err := alice.Jobs().CancelJobs(ctx, cancellation)
		cancel()
		if err == nil {
			break
		}
	}
	if left := pending(); left != 0 {
		t.Fatalf("the cancellation has succeeded, and %d of %d jobs are pending", left, all)
	}
	submit(1)
	if _, err := alice.Jobs().CancelJobs(t.Context(), cancellation); err != nil || pending() == 0 {
		t.Errorf("a repetition of the complete cancellation has reached a later job: %v", err)
	}
}
