package access

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/accounts"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/roles"
)

const (
	userKind   = apiv1.PrincipalKind_PRINCIPAL_KIND_USER
	memberKind = apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER
)

// A caller's role is the lower of two: the role that the state gives the user, and the ceiling of the credential
// (Principal.role). A token from an agent has no ceiling. Ceilings and coordinators exist only from level.Identities.

const (
	roleReadOnly    = apiv1.Role_ROLE_READ_ONLY
	roleUser        = apiv1.Role_ROLE_USER
	roleCoordinator = apiv1.Role_ROLE_COORDINATOR
	roleOperator    = apiv1.Role_ROLE_OPERATOR
	roleAdmin       = apiv1.Role_ROLE_ADMIN
)

// RoleOf returns the role in force for a principal. A controller is an admin, and a node is read-only.
func RoleOf(v *state.View, p *apiv1.Principal) apiv1.Role {
	switch {
	case p.GetKind() == memberKind:
		return roleAdmin
	case p.GetKind() != userKind:
		return roleReadOnly
	}
	role := roleUser
	if roles.Allows(p, roleCoordinator) && !IsFromUntrustedHost(v, p) {
		role = RoleOfUser(v, p.Uid, p.Name)
	}
	if !roles.Allows(p, role) {
		return p.Role
	}
	return role
}

// RoleOfUser returns the role that the state gives a user.
func RoleOfUser(v *state.View, uid uint32, name string) apiv1.Role {
	switch {
	case isAdminUID(v, uid):
		return roleAdmin
	case isOperatorAccount(v, uid, name):
		return roleOperator
	case len(CoordinatedAccounts(v, name)) > 0:
		return roleCoordinator
	}
	return roleUser
}

func isAdminUID(v *state.View, uid uint32) bool {
	return uid == 0 || slices.Contains(v.Settings().GetOperatorUids(), uid)
}

// CoordinatedAccounts returns the accounts that name a user as a coordinator.
func CoordinatedAccounts(v *state.View, user string) []string {
	var names []string
	for entry := range v.Entries(state.EntryAccount) {
		if account := entry.GetAccount(); slices.Contains(account.GetCoordinators(), user) {
			names = append(names, account.Name)
		}
	}
	return names
}

// Coordinates reports whether a principal acts as a coordinator of an account, or of one above it.
func Coordinates(v *state.View, p *apiv1.Principal, account string) bool {
	if p.GetKind() != userKind || !roles.Allows(p, roleCoordinator) || IsFromUntrustedHost(v, p) {
		return false
	}
	if quota.AccountOf(v, account) == nil || !IsInScope(v, p, account) {
		return false
	}
	for above := range v.Sums().Above(account) {
		if slices.Contains(quota.AccountOf(v, above).GetCoordinators(), p.Name) {
			return true
		}
	}
	return false
}

// IsInScope reports whether a principal's credential covers the jobs of an account.
func IsInScope(v *state.View, p *apiv1.Principal, account string) bool {
	scope := p.GetAccounts()
	return len(scope) == 0 || slices.Contains(scope, account) || quota.Covers(v, scope, account)
}

// MayReadJobData reports whether a principal may read a job's script, environment, logs, outputs and checkpoints.
func MayReadJobData(v *state.View, p *apiv1.Principal, job *apiv1.Job) bool {
	if IsOwner(p, job) && IsInScope(v, p, job.Spec.GetAccount()) {
		return true
	}
	return IsOperator(v, p)
}

// checkJobScope refuses a command that takes a job out of what the caller's token or a coordinator's rights cover.
func checkJobScope(v *state.View, cmd *logv1.Command, job *apiv1.Job) *apiv1.ErrorDetail {
	p := cmd.Principal
	if IsOwner(p, job) {
		if refusal := CheckScope(v, p, job.Spec.Account); refusal != nil {
			return refusal
		}
	}
	actsAsCoordinator := !IsOwner(p, job) && !IsOperator(v, p) && Coordinates(v, p, job.Spec.Account)
	if actsAsCoordinator && cmd.GetCancelJobs() == nil && cmd.GetUpdateJobs() == nil {
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "job %d belongs to %s; a coordinator may only cancel, signal or update it", job.Id, job.Owner.User)
	}
	move, movesJob := cmd.GetUpdateJobs().GetRequest().GetChange().(*apiv1.UpdateJobRequest_Account)
	if !movesJob {
		return nil
	}
	account := cmp.Or(move.Account, quota.DefaultAccount(v, records.OwnerOf(job)))
	if actsAsCoordinator && !Coordinates(v, p, account) {
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "coordinator %s may not move job %d to account %q; ask an operator", p.Name, job.Id, account)
	}
	return CheckScope(v, p, account)
}

// checkCoordinator refuses a change of accounts that a coordinator may not make.
func checkCoordinator(v *state.View, p *apiv1.Principal, r *apiv1.ChangeAccountsRequest) *apiv1.ErrorDetail {
	coordinates := func(account string) bool { return Coordinates(v, p, account) }
	return accounts.Coordinator{View: v, Name: p.Name, Coordinates: coordinates}.Check(r)
}

// CheckCeiling refuses the commands of a read-only caller, except logging in, and those of a caller whose credential has ended.
func CheckCeiling(v *state.View, cmd *logv1.Command) *apiv1.ErrorDetail {
	p := cmd.Principal
	if refusal := CheckCredential(v, p, cmd.ProposedAt); refusal != nil {
		return refusal
	}
	if !roles.Allows(p, roleUser) && !isLoggingIn(cmd) {
		return txn.Refuse("PERMISSION_DENIED", "user "+p.Name, "the token of user %s is read-only; use one with a higher role", p.Name)
	}
	return nil
}

// CheckScope refuses an account that the caller's token does not cover.
func CheckScope(v *state.View, caller *apiv1.Principal, account string) *apiv1.ErrorDetail {
	if IsInScope(v, caller, account) {
		return nil
	}
	return txn.Refuse("PERMISSION_DENIED", TokenSubject(caller.TokenId), "token %s is restricted to the accounts %s, and does not cover account %q",
		caller.TokenId, strings.Join(caller.Accounts, ", "), account)
}
