package fsm

import (
	"strings"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/roles"
)

// isAdmin reports whether a principal may change what runs as root: a controller, user 0, or a user in Settings.operator_uids.
func isAdmin(v *View, p *apiv1.Principal) bool {
	if p.GetKind() == userKind {
		return roles.Allows(p, roleAdmin) && isAdminUID(v, p.Uid) && !isFromUntrustedHost(v, p)
	}
	return p.GetKind() == memberKind
}

func isOwner(p *apiv1.Principal, job *apiv1.Job) bool {
	return p.GetKind() == userKind && p.Uid == job.Owner.Uid
}

// checkAccountRights refuses a change of accounts that needs an admin, or that a coordinator may not make.
func checkAccountRights(v *View, p *apiv1.Principal, r *apiv1.ChangeAccountsRequest) *apiv1.ErrorDetail {
	if changesAdminLevel(v, r) {
		return requireAdmin(v, p, "grant or revoke the operator level")
	}
	if RoleOf(v, p) == roleCoordinator {
		return checkCoordinator(v, p, r)
	}
	return nil
}

func requireOwner(v *View, p *apiv1.Principal, id uint32, action string) *apiv1.ErrorDetail {
	job := v.Job(id)
	if job == nil || !MaySeeJob(v, p, job) {
		return refuse("JOB_UNKNOWN", jobSubject(id), "job %d does not exist", id)
	}
	if isOwner(p, job) {
		return nil
	}
	return refuse("PERMISSION_DENIED", jobSubject(id), "job %d belongs to %s; only its owner may %s", id, job.Owner.User, action)
}

func requireAdmin(v *View, p *apiv1.Principal, action string) *apiv1.ErrorDetail {
	if isAdmin(v, p) {
		return nil
	}
	if !roles.Allows(p, roleAdmin) {
		return refuse("PERMISSION_DENIED", "user "+p.Name, "only an admin may %s; the token of user %s has the role %s", action, p.Name, roles.Name(p.Role))
	}
	return refuse("PERMISSION_DENIED", "user "+p.Name, "only an admin (root, or a uid in operator_uids) may %s; user %s is none", action, p.Name)
}

func changesAdminLevel(v *View, r *apiv1.ChangeAccountsRequest) bool {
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
