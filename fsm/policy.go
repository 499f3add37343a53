package fsm

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// changePolicy changes what Muster may do to a job, from now on.
func (m *Machine) changePolicy(job *apiv1.Job, change *apiv1.PolicyChange) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	beginsToAct := change.Observes != nil && !change.GetObserves() && policy.Observes(job.Spec)
	switch err := policy.Check(change.Rules, change.Limits); {
	case !access.IsOwner(m.cmd.Principal, job):
		return txn.Refuse("PERMISSION_DENIED", subject, "only the owner %s can change the policy of job %d", job.Owner.User, job.Id)
	case err != nil:
		return txn.Refuse("RECOVERY_INVALID", subject, "%v", err)
	case !policy.Applies(job.Spec):
		return txn.Refuse("RECOVERY_INVALID", subject, "job %d has no policy; run: muster restart %d --auto-resume", job.Id, job.Id)
	case beginsToAct && !(job.Spec.Requeue && job.Spec.AutomaticRecovery): // Tasks learn at their start whether they self-fence.
		return txn.Refuse("RECOVERY_INVALID", subject,
			"job %d was submitted without --requeue, so it acts only from a restart on; run: muster restart %d --auto-resume", job.Id, job.Id)
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) {
		spec.Recovery = withPolicyChange(job.Spec.Recovery, change)
	})
	m.watch(m.lastAttempt(job)).reschedule()
	return nil
}

// withPolicyChange returns a changed copy of a job's recovery options, which may be nil.
func withPolicyChange(old *apiv1.RecoveryPolicy, change *apiv1.PolicyChange) *apiv1.RecoveryPolicy {
	next := &apiv1.RecoveryPolicy{}
	proto.Merge(next, old)
	next.Policy = policy.Change(next.Policy, change)
	if change.Observes != nil {
		next.AutoResume, next.IsPartitionDefault = new(!change.GetObserves()), false
	}
	return next
}
