package access

import (
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/roles"
)

// UserLimitRetryMs is the retry hint of a refusal that lasts until jobs end, which nobody can predict.
const UserLimitRetryMs = 60_000

// IsOperator reports whether a principal may change what belongs to others: a controller, user 0, a user named in
// Settings.operator_uids, or one whose admin level says so. A user whom an untrusted host authenticated is none, nor is a
// token with a lower role.
func IsOperator(v *state.View, p *apiv1.Principal) bool {
	switch p.GetKind() {
	case memberKind:
		return true
	case userKind:
		return roles.Allows(p, roleOperator) && isOperatorAccount(v, p.Uid, p.Name) && !IsFromUntrustedHost(v, p)
	default:
		return false
	}
}

// MayChangeJob reports whether a principal may cancel or change a job, which need not be in the state. CheckRole
// keeps some operations to the owner.
func MayChangeJob(v *state.View, p *apiv1.Principal, j *apiv1.Job) bool {
	return IsOwner(p, j) || IsOperator(v, p) || Coordinates(v, p, j.Spec.GetAccount())
}

// OwnedJob returns a job that the principal may change, or the refusal.
func OwnedJob(tx txn.Tx, id uint32) (*apiv1.Job, *apiv1.ErrorDetail) {
	job := tx.State.Job(id)
	if job == nil || !MaySeeJob(tx.View(), tx.Caller(), job) {
		return nil, txn.Refuse("JOB_UNKNOWN", txn.JobSubject(id), "job %d does not exist", id)
	}
	if refusal := checkJobCommandHost(tx.View(), tx.Command, job); refusal != nil {
		return nil, refusal
	}
	if !MayChangeJob(tx.View(), tx.Caller(), job) {
		return nil, txn.Refuse("PERMISSION_DENIED", txn.JobSubject(id), "job %d belongs to %s; only %s and operators may change it",
			id, job.Owner.User, job.Owner.User)
	}
	if refusal := checkJobScope(tx.View(), tx.Command, job); refusal != nil {
		return nil, refusal
	}
	return job, nil
}

// IsAdmin reports whether a principal may change what runs as root: a controller, user 0, or a user in Settings.operator_uids.
func IsAdmin(v *state.View, p *apiv1.Principal) bool {
	if p.GetKind() == userKind {
		return roles.Allows(p, roleAdmin) && isAdminUID(v, p.Uid) && !IsFromUntrustedHost(v, p)
	}
	return p.GetKind() == memberKind
}

// IsOwner reports whether a principal is the user who submitted a job.
func IsOwner(p *apiv1.Principal, job *apiv1.Job) bool {
	return p.GetKind() == userKind && p.Uid == job.Owner.Uid
}

// CheckAccountRights refuses a change of accounts that needs an admin, or that a coordinator may not make.
func CheckAccountRights(v *state.View, p *apiv1.Principal, r *apiv1.ChangeAccountsRequest) *apiv1.ErrorDetail {
	if changesAdminLevel(v, r) {
		return RequireAdmin(v, p, "grant or revoke the operator level")
	}
	if RoleOf(v, p) == roleCoordinator {
		return checkCoordinator(v, p, r)
	}
	return nil
}

// RequireOwner refuses everybody but a job's owner. action completes "only its owner may".
func RequireOwner(v *state.View, p *apiv1.Principal, id uint32, action string) *apiv1.ErrorDetail {
	job := v.Job(id)
	if job == nil || !MaySeeJob(v, p, job) {
		return txn.Refuse("JOB_UNKNOWN", txn.JobSubject(id), "job %d does not exist", id)
	}
	if IsOwner(p, job) {
		return nil
	}
	return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(id), "job %d belongs to %s; only its owner may %s", id, job.Owner.User, action)
}

// RequireAdmin refuses everybody but an admin. action completes "only an admin may".
func RequireAdmin(v *state.View, p *apiv1.Principal, action string) *apiv1.ErrorDetail {
	if IsAdmin(v, p) {
		return nil
	}
	if !roles.Allows(p, roleAdmin) {
		return txn.Refuse("PERMISSION_DENIED", "user "+p.Name, "only an admin may %s; the token of user %s has the role %s", action, p.Name, roles.Name(p.Role))
	}
	return txn.Refuse("PERMISSION_DENIED", "user "+p.Name, "only an admin (root, or a uid in operator_uids) may %s; user %s is none", action, p.Name)
}

func changesAdminLevel(v *state.View, r *apiv1.ChangeAccountsRequest) bool {
	for _, user := range r.GetUsers() {
		if user.GetAdminLevel() != quota.UserOf(v, user.GetName()).GetAdminLevel() {
			return true
		}
	}
	for _, key := range r.GetRemove() {
		name, isUser := strings.CutPrefix(key, state.EntryUser.Key(""))
		if isUser && quota.UserOf(v, name).GetAdminLevel() != apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED {
			return true
		}
	}
	return false
}

// IsLimited reports whether the per-user limits bind the caller of a command. No limit is in force below level.UserShares.
func IsLimited(tx txn.Tx) bool {
	return tx.Caller().GetKind() == userKind && !IsOperator(tx.View(), tx.Caller())
}
