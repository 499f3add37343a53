package jobs

import (
	"context"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// refusingJobs refuses each update for the next of its reasons.
type refusingJobs struct {
	apiv1connect.JobServiceClient
	reasons    []string
	requestIDs map[string]bool
}

func (j *refusingJobs) UpdateJob(_ context.Context, request *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error) {
	reason := j.reasons[0]
	j.reasons, j.requestIDs[request.RequestId] = j.reasons[1:], true
	return &apiv1.UpdateJobResponse{Refusals: []*apiv1.ErrorDetail{{Reason: reason}}}, nil
}

func TestAnOvertakenUpdateIsRepeatedAsANewRequest(t *testing.T) {
	jobs := &refusingJobs{reasons: []string{"JOB_CHANGED", "JOB_CHANGED", "NODES_TOO_MANY"}, requestIDs: map[string]bool{}}
	answer, err := updateInTurn(t.Context(), jobs, &apiv1.UpdateJobRequest{JobIds: []uint32{1}})
	if err != nil || answer.Refusals[0].Reason != "NODES_TOO_MANY" || len(jobs.requestIDs) != 3 {
		t.Errorf("%v, %v after %d different requests", answer, err, len(jobs.requestIDs))
	}
}
