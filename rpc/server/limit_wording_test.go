package server

import (
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestARefusedSubmissionNamesTheLimitThatItExceeds(t *testing.T) {
	job := batch("gres")
	job.Spec.Resources.Gres = slices.Repeat([]*apiv1.GresRequest{{Name: "ib", Count: 1}}, 128)
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}}
	answer, err := newCluster(t, 1).user(1000, "alice").Jobs().SubmitJobs(t.Context(), request)
	if err != nil || answer.Results[0].Refusal.GetSentence() != "--gres has 128 entries; the limit is 64" {
		t.Errorf("got %v, %v", answer, err)
	}
}
