package serve

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// nameOwner names a job's owner in a refusal, unless jobs are private.
func (s *nodeService) nameOwner(owner *apiv1.JobOwner) string {
	if s.host.Settings().GetPrivateJobs() {
		return "another user"
	}
	return owner.GetUser()
}

// Status leaves out the jobs that private_jobs hides from the caller. An agent knows no accounts, so coordinators see only
// their own jobs here.
func (s *nodeService) Status(ctx context.Context, _ *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	status := s.host.Status()
	isUser := rpc.PrincipalOf(ctx).GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER
	if !s.host.Settings().GetPrivateJobs() || !isUser || s.callerIsOperator(ctx) {
		return status, nil
	}
	status = proto.CloneOf(status)
	status.Actual = slices.DeleteFunc(status.Actual, func(attempt *nodev1.ActualAttempt) bool { return !s.callerOwnsAttempt(ctx, attempt) })
	return status, nil
}

func (s *nodeService) callerIsOperator(ctx context.Context) bool {
	caller := rpc.PrincipalOf(ctx)
	if (hostRules{s.host}).CheckOperatorHost(caller) != nil {
		return false
	}
	if rpc.IsOperator(caller, s.host.Settings()) {
		return true
	}
	isOperator, _ := s.lookUpOperator(ctx) // Without an answer the caller is treated as an ordinary user.
	return isOperator
}

// callerOwnsAttempt is false for an attempt without steps, whose owner a Host does not tell.
func (s *nodeService) callerOwnsAttempt(ctx context.Context, attempt *nodev1.ActualAttempt) bool {
	if len(attempt.Steps) == 0 {
		return false
	}
	step, found := s.host.Step(attempt.JobId, attempt.Fence.GetAttempt(), attempt.Steps[0].GetStepId())
	return found && callerOwns(ctx, step.Owner)
}
