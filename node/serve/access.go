package serve

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of questions to the controllers about who is an operator, which any user can cause.
const (
	maxOperatorLookups    = 16
	operatorLookupTimeout = 5 * time.Second
)

// OperatorDirectory is implemented by a Host that can ask the controllers for a user's admin level. Without it only admins read
// the jobs of other users.
type OperatorDirectory interface {
	// IsOperator reports whether sacctmgr has made the user with this login name an operator.
	IsOperator(ctx context.Context, user string) (bool, error)
}

func callerOwns(ctx context.Context, owner *apiv1.JobOwner) bool {
	caller := rpc.PrincipalOf(ctx)
	return caller.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER && caller.GetUid() == owner.GetUid()
}

// requireOwner refuses everybody but the job's owner, admins included: input and files decide what runs under the owner's uid.
func (s *nodeService) requireOwner(ctx context.Context, job uint32, owner *apiv1.JobOwner, action string) error {
	if callerOwns(ctx, owner) {
		return hostRules{s.host}.checkOwnerWrites(rpc.PrincipalOf(ctx), job, owner)
	}
	return rpc.Refuse(connect.CodePermissionDenied, ReasonNotOwner, fmt.Sprintf("job %d", job),
		fmt.Sprintf("job %d belongs to %s: only its owner may %s", job, s.nameOwner(owner), action))
}

// requireReader refuses callers who neither own the job nor are operators.
func (s *nodeService) requireReader(ctx context.Context, job uint32, owner *apiv1.JobOwner, action string) error {
	caller, rules := rpc.PrincipalOf(ctx), hostRules{s.host}
	if callerOwns(ctx, owner) {
		return rules.checkOwnerReads(caller, job, owner)
	}
	if err := rules.CheckOperatorHost(caller); err != nil {
		return err
	}
	if rpc.IsOperator(caller, s.host.Settings()) {
		return nil
	}
	operator, err := s.lookUpOperator(ctx)
	if operator {
		return nil
	}
	message := fmt.Sprintf("job %d belongs to %s: only its owner and operators may %s", job, s.nameOwner(owner), action)
	if err != nil {
		message += "; the node could not ask the controllers whether you are an operator: " + errdetail.Sentence(err)
	}
	return rpc.Refuse(connect.CodePermissionDenied, ReasonNotOwner, fmt.Sprintf("job %d", job), message)
}

// lookUpOperator asks for every call, so that granting and revoking the level take effect at once.
func (s *nodeService) lookUpOperator(ctx context.Context) (bool, error) {
	directory, ok := s.host.(OperatorDirectory)
	if !ok || (hostRules{s.host}).isUntrusted(rpc.PrincipalOf(ctx).VouchedBy) {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, operatorLookupTimeout)
	defer cancel()
	release, err := s.lookups.Acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	return directory.IsOperator(ctx, rpc.PrincipalOf(ctx).Name)
}
