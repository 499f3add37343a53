package fsm

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The values of operation.callers. A controller counts as an operator and as a coordinator.

func users(_ *View, cmd *logv1.Command) bool { return records.IsByUser(cmd) }

func controllers(_ *View, cmd *logv1.Command) bool { return cmd.Principal.Kind == records.MemberKind }

func allButNodes(_ *View, cmd *logv1.Command) bool { return cmd.Principal.Kind != records.NodeKind }

func operators(v *View, cmd *logv1.Command) bool { return access.IsOperator(v, cmd.Principal) }

func webhookManagers(v *View, cmd *logv1.Command) bool {
	return operators(v, cmd) || records.IsByUser(cmd) && v.Level() >= level.PipelineEvents
}

func coordinators(v *View, cmd *logv1.Command) bool {
	return access.RoleOf(v, cmd.Principal) >= apiv1.Role_ROLE_COORDINATOR
}

func operatorsAndOwnNode(v *View, cmd *logv1.Command) bool {
	return operators(v, cmd) || power.IsEvictionNotice(v, cmd.Principal, cmd.GetUpdateNodes().GetRequest()) || nodes.IsBySiteScript(v, cmd)
}

// powerChangers allows controllers every step, and operators to resume machines, and to request and release nodes in
// their own name.
func powerChangers(v *View, cmd *logv1.Command) bool {
	c := cmd.GetChangePower()
	isOperatorStep := c.GetRequest().GetCause() == records.CauseOperator || c.GetRelease().GetCause() == records.CauseOperator || c.GetResumeMachines() != nil
	return controllers(v, cmd) || (isOperatorStep && operators(v, cmd))
}

func controllersAndJoiningNode(v *View, cmd *logv1.Command) bool {
	p := cmd.Principal
	return controllers(v, cmd) || p.Kind == records.NodeKind && cmd.GetJoinNode().Spec.GetName() == p.Name
}

func controllersAndReportingNode(v *View, cmd *logv1.Command) bool {
	p, n := cmd.Principal, v.Node(cmp.Or(cmd.GetReportTasks().GetNode(), cmd.GetReportHealth().GetNode()))
	return controllers(v, cmd) || p.Kind == records.NodeKind && (n == nil || n.Spec.Name == p.Name)
}

// commandCheck is the type of operation.host and operation.role.
type commandCheck func(*View, *logv1.Command) *apiv1.ErrorDetail

// checkedPerJob leaves the check of the host to the handler, which has the job.
func checkedPerJob(*View, *logv1.Command) *apiv1.ErrorDetail { return nil }

func checkJoiningHost(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	return identity.CheckNodeRole(v, cmd.GetJoinNode().Spec.GetName())
}

func ownerOfStep(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	return access.RequireOwner(v, cmd.Principal, cmd.GetCreateStep().JobId, "start steps in it")
}

// ownerOfOutputs excludes operators, because outputs become environment variables of the owner's other jobs.
func ownerOfOutputs(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	return access.RequireOwner(v, cmd.Principal, cmd.GetPublishOutputs().JobId, "publish its outputs")
}

// ownerOfCheckpoint excludes operators, because the job loads the checkpoint when it restarts.
func ownerOfCheckpoint(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	return access.RequireOwner(v, cmd.Principal, cmd.GetCommitCheckpoint().Checkpoint.GetJobId(), "commit its checkpoints")
}

func managerOfAccounts(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	return access.CheckAccountRights(v, cmd.Principal, cmd.GetChangeAccounts().GetRequest())
}

func adminTo(action string) commandCheck {
	return func(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
		return access.RequireAdmin(v, cmd.Principal, action)
	}
}

var adminOfHosts = adminTo("manage hosts and join tokens")

// The values of operation.audited.

func always(*logv1.Command) bool { return true }

func never(*logv1.Command) bool { return false }

// ifUserCancels leaves out Complete, which is the normal end of an allocation.
func ifUserCancels(cmd *logv1.Command) bool {
	c := cmd.GetCancelJobs()
	return records.IsByUser(cmd) && !c.Complete && len(c.JobIds)+len(c.Elements) > 0
}

func ifUserUpdates(cmd *logv1.Command) bool {
	request := cmd.GetUpdateJobs().GetRequest()
	return records.IsByUser(cmd) && len(request.GetJobIds())+len(request.GetElements()) > 0
}

// ifNewIncarnation selects a restore, a recovery or a rollback.
func ifNewIncarnation(cmd *logv1.Command) bool { return cmd.GetBootstrap().Incarnation > 1 }

// forwardRule is the type of operation.forward. It looks only at the kind and name of the principal; Apply checks the rest.
type forwardRule func(sender *apiv1.Principal, cmd *logv1.Command) bool

var (
	forUsers               = forKinds(records.UserKind)
	forNodes               = forKinds(records.NodeKind)
	forUsersAndNodes       = forKinds(records.UserKind, records.NodeKind)
	forUsersAndControllers = forKinds(records.UserKind, records.MemberKind)
)

func forKinds(kinds ...apiv1.PrincipalKind) forwardRule {
	return func(_ *apiv1.Principal, cmd *logv1.Command) bool {
		return slices.Contains(kinds, cmd.Principal.GetKind())
	}
}

func forAllButNodes(_ *apiv1.Principal, cmd *logv1.Command) bool {
	return cmd.Principal.GetKind() != records.NodeKind
}

func forSender(sender *apiv1.Principal, cmd *logv1.Command) bool {
	return cmd.Principal.GetKind() == records.MemberKind && cmd.Principal.Name == sender.GetName()
}

// forUsersAndSender forwards an admin's request, or the sender's own outcome.
func forUsersAndSender(sender *apiv1.Principal, cmd *logv1.Command) bool {
	return records.IsByUser(cmd) || forSender(sender, cmd)
}

func forOwnAnnouncement(sender *apiv1.Principal, cmd *logv1.Command) bool {
	return forSender(sender, cmd) && cmd.GetAnnounceMember().GetMember().GetName() == sender.GetName()
}

func checkNodeUpdateHost(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	if nodes.IsBySiteScript(v, cmd) {
		return nil
	}
	return access.CheckOperatorHost(v, cmd.Principal)
}
