package recovery

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Updater is the part of the job service that Requeue needs.
type Updater interface {
	UpdateJob(context.Context, *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error)
}

// Requeue queues jobs again. If the caller runs in one of them that one comes last, because it ends the caller, and with the caller's attempt:
// a process that was left over from an earlier one must not end the present one. requestID mints the id of each request.
func Requeue(ctx context.Context, jobs Updater, in Inside, hold bool, requestID func() string, ids ...uint32) (*apiv1.UpdateJobResponse, error) {
	ask := func(attempt uint32, ids ...uint32) (*apiv1.UpdateJobResponse, error) {
		return jobs.UpdateJob(ctx, &apiv1.UpdateJobRequest{
			RequestId: requestID(), JobIds: ids, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}, RequeueHold: hold, Attempt: attempt,
		})
	}
	own := in.Attempt != 0 && slices.Contains(ids, in.Job)
	if !own {
		return ask(0, ids...)
	}
	answer := &apiv1.UpdateJobResponse{}
	others := slices.DeleteFunc(slices.Clone(ids), func(id uint32) bool { return id == in.Job })
	var failed error
	if len(others) > 0 {
		var first *apiv1.UpdateJobResponse
		if first, failed = ask(0, others...); failed == nil {
			proto.Merge(answer, first)
		}
	}
	ctx = OutlastOwnEnd(ctx)
	last, err := ask(in.Attempt, in.Job)
	if err == nil {
		proto.Merge(answer, last)
	}
	return answer, errors.Join(failed, err)
}
