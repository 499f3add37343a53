package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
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
