package submission

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"

	"github.com/muster-hpc/muster/rpc"
)

// oldController refuses JobSpec.submit_mounts, as controllers of feature level 7 do.
type oldController struct{ apiv1connect.JobServiceClient }

func (oldController) SubmitJobs(_ context.Context, in *apiv1.SubmitJobsRequest) (*apiv1.SubmitJobsResponse, error) {
	if len(in.Jobs[0].Spec.SubmitMounts) > 0 {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "UNKNOWN_FIELD", "JobSpec", "the client is newer than the cluster")
	}
	return &apiv1.SubmitJobsResponse{Results: []*apiv1.SubmitResult{{JobId: 7}}}, nil
}

func TestOldControllersGetTheJobWithoutMounts(t *testing.T) {
	in := &apiv1.SubmitJobsRequest{Jobs: []*apiv1.JobSubmission{{Spec: &apiv1.JobSpec{SubmitMounts: []string{"/data"}}}}}
	answer, err := Send(t.Context(), oldController{}, in)
	if err != nil || answer.Results[0].JobId != 7 {
		t.Errorf("%v, %v", answer, err)
	}
}

// level11Controller has the new release, but the cluster's upgrade is not finished.
type level11Controller struct{ apiv1connect.JobServiceClient }

func (level11Controller) SubmitJobs(context.Context, *apiv1.SubmitJobsRequest) (*apiv1.SubmitJobsResponse, error) {
	return nil, rpc.Refuse(connect.CodeFailedPrecondition, "LEVEL_NOT_RAISED", "level 12", "this needs feature level 12")
}

func TestAJobThatObservesIsRefusedByNameBeforeTheUpgrade(t *testing.T) {
	spec := &apiv1.JobSpec{SubmitMounts: []string{"/data"}, Recovery: &apiv1.RecoveryPolicy{Policy: &apiv1.Policy{Observes: true}}}
	for _, controller := range []apiv1connect.JobServiceClient{oldController{}, level11Controller{}} {
		answer, err := Send(t.Context(), controller, &apiv1.SubmitJobsRequest{Jobs: []*apiv1.JobSubmission{{Spec: spec}}})
		if err != nil || !strings.Contains(answer.Results[0].Refusal.GetSentence(), "--auto-resume=observe") {
			t.Errorf("%T: %v, %v", controller, answer, err)
		}
	}
}
