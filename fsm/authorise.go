package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/roles"
)

const (
	userKind   = apiv1.PrincipalKind_PRINCIPAL_KIND_USER
	nodeKind   = apiv1.PrincipalKind_PRINCIPAL_KIND_NODE
	memberKind = apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER
)

// IsOperator reports whether a principal may change what belongs to others: a controller, user 0, a user named in
// Settings.operator_uids, or one whose admin level says so. A user whom an untrusted host authenticated is none, nor is a
// token with a lower role.
func IsOperator(v *View, p *apiv1.Principal) bool {
	switch p.GetKind() {
	case memberKind:
		return true
	case userKind:
		return roles.Allows(p, roleOperator) && isOperatorAccount(v, p.Uid, p.Name) && !isFromUntrustedHost(v, p)
	default:
		return false
	}
}

// mayChange reports whether a principal may cancel or change a job. CheckRole keeps some operations to the owner.
func mayChange(v *View, p *apiv1.Principal, j *apiv1.Job) bool {
	return isOwner(p, j) || IsOperator(v, p) || Coordinates(v, p, j.Spec.GetAccount())
}

// authorise refuses operations to principals that may never ask for them. Ownership of single jobs and nodes is checked where
// the operation has them in hand.
func (m *Machine) authorise(cmd *logv1.Command) *apiv1.ErrorDetail {
	p := cmd.GetPrincipal()
	if p.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_UNSPECIFIED {
		return refuse("UNAUTHENTICATED", "principal", "nobody stands behind this command")
	}
	if isLogout(&m.s.View, cmd) { // whatever its role and its host's trust
		return nil
	}
	if refusal := checkCeiling(&m.s.View, cmd); refusal != nil {
		return refusal
	}
	if refusal := checkCommandHost(&m.s.View, cmd); refusal != nil {
		return refusal
	}
	allowed := false
	switch op := cmd.Op.(type) {
	case *logv1.Command_SubmitJobs:
		if p.Kind != userKind {
			return refuse("SUBMITTER_NOT_USER", "principal", "only a user can submit jobs; %s is a machine", p.Name)
		}
		allowed = true
	case *logv1.Command_CancelJobs, *logv1.Command_UpdateJobs, *logv1.Command_CreateStep, *logv1.Command_PutBlob,
		*logv1.Command_CommitCheckpoint, *logv1.Command_UpdateCheckpoint, *logv1.Command_PublishOutputs:
		allowed = p.Kind != nodeKind
	case *logv1.Command_Place, *logv1.Command_StartAttempt, *logv1.Command_EndAttempt, *logv1.Command_StartStep,
		*logv1.Command_EndStep, *logv1.Command_LoseNode, *logv1.Command_AnnounceMember, *logv1.Command_Tick,
		*logv1.Command_ExplainJobs, *logv1.Command_Prune, *logv1.Command_Bootstrap, *logv1.Command_SuspectNode,
		*logv1.Command_ReleaseNodes, *logv1.Command_SettleRestore, *logv1.Command_NoticeAttempt, *logv1.Command_AssignWitnesses:
		allowed = p.Kind == memberKind
	case *logv1.Command_UpdateNodes:
		allowed = IsOperator(&m.s.View, p) || isEvictionNotice(&m.s.View, p, op.UpdateNodes.GetRequest())
	case *logv1.Command_ChangePower:
		allowed = mayChangePower(&m.s.View, p, op.ChangePower)
	case *logv1.Command_FenceNode, *logv1.Command_Configure, *logv1.Command_RaiseLevel,
		*logv1.Command_ChangeBackups, *logv1.Command_ChangeReservation:
		allowed = IsOperator(&m.s.View, p)
	case *logv1.Command_ChangeAccounts:
		allowed = RoleOf(&m.s.View, p) >= roleCoordinator
	case *logv1.Command_ChangeTokens:
		allowed = p.Kind == userKind
	case *logv1.Command_AdministerNodes, *logv1.Command_ChangeWebhook:
		allowed = IsOperator(&m.s.View, p)
	case *logv1.Command_ChangeJoinToken, *logv1.Command_ChangeHosts, *logv1.Command_ChangeCertificates:
		allowed = IsOperator(&m.s.View, p)
	case *logv1.Command_RegisterHost, *logv1.Command_RecordAudit, *logv1.Command_AcknowledgeWebhook, *logv1.Command_ReportMail:
		allowed = p.Kind == memberKind
	case *logv1.Command_OpenBatch, *logv1.Command_ReleaseBatch, *logv1.Command_RecallJobs:
		allowed = p.Kind == memberKind
	case *logv1.Command_ReportTasks:
		n := m.s.Node(op.ReportTasks.Node)
		allowed = p.Kind == memberKind || p.Kind == nodeKind && (n == nil || n.Spec.Name == p.Name)
	case *logv1.Command_ReportHealth:
		n := m.s.Node(op.ReportHealth.Node)
		allowed = p.Kind == memberKind || p.Kind == nodeKind && (n == nil || n.Spec.Name == p.Name)
	case *logv1.Command_JoinNode:
		allowed = p.Kind == memberKind || p.Kind == nodeKind && op.JoinNode.Spec.GetName() == p.Name
	}
	if allowed {
		return nil
	}
	if p.Kind == nodeKind {
		return refuse("PERMISSION_DENIED", "node "+p.Name, "node %s may not do this (%s)", p.Name, operation(cmd))
	}
	return refuse("PERMISSION_DENIED", "user "+p.Name, "user %s may not do this (%s); ask an operator", p.Name, operation(cmd))
}
