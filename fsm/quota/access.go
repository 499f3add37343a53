package quota

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
)

// DefaultAccount returns the account of a user's jobs that name none; empty if the user is in none. The superuser is in the root account.
// A token that does not cover that account uses its first one.
func DefaultAccount(v *state.View, p *apiv1.Principal) string {
	account := UserOf(v, p.GetName()).GetDefaultAccount()
	if scope := p.GetAccounts(); len(scope) > 0 && !Covers(v, scope, account) {
		return scope[0]
	}
	if account != "" {
		return account
	}
	if p.GetUid() == 0 && (Enforced(v) || v.Level() >= level.RootAccount) {
		return state.RootAccount
	}
	return ""
}

// Named returns the account and the quality of service that a job has: what it names, or the defaults of its user.
func Named(v *state.View, spec *apiv1.JobSpec, p *apiv1.Principal) (account, qos string) {
	if account = spec.Account; account == "" && p.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
		account = DefaultAccount(v, p)
	}
	if qos = spec.Qos; qos == "" && p.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
		qos = cmp.Or(DefaultQos(v, account, p.GetName()), storedNormal(v, account, p.GetName()))
	}
	if MeansNone(v, qos) && Enforced(v) && QosOf(v, qos) == nil && cmp.Or(DefaultQos(v, account, p.GetName()), qos) == qos {
		qos = ""
	}
	return account, qos
}

// storedNormal returns Normal if a site has given that QOS settings and the user may have it, and else "". Commands show a job
// without a QOS as Normal, so its limits must hold for a job that names none.
func storedNormal(v *state.View, account, user string) string {
	if v.Level() >= level.SlurmDetails && QosOf(v, Normal) != nil && slices.Contains(GrantedQos(v, account, user), Normal) {
		return Normal
	}
	return ""
}

// Exists reports whether a job may name a QOS. Normal needs no record.
func Exists(v *state.View, qos string) bool {
	return QosOf(v, qos) != nil || qos == Normal && v.Level() >= level.SlurmDetails
}

// Normal is the quality of service that Slurm always has.
const Normal = "normal"

// Called returns the name by which lists know a job's quality of service, also if it has none.
func Called(v *state.View, qos string) string {
	if qos == "" && MeansNone(v, Normal) && QosOf(v, Normal) == nil {
		return Normal
	}
	return qos
}

// MeansNone tells whether a name stands for having no quality of service as long as none is called so.
func MeansNone(v *state.View, qos string) bool { return qos == Normal && v.Level() >= level.NormalQOS }

// IsMember reports whether a user is in an account.
func IsMember(v *state.View, account string, p *apiv1.Principal) bool {
	return MembershipOf(AccountOf(v, account), p.GetName()) != nil || account == state.RootAccount && p.GetUid() == 0
}

// AllowedQos returns the QOS that a user may use in an account. Below level.ClosedLists it may be nil, which means all.
func AllowedQos(v *state.View, account, user string) []string {
	if v.Level() >= level.ClosedLists {
		return GrantedQos(v, account, user)
	}
	return listedQos(v, account, user)
}

// GrantedQos is AllowedQos from level.ClosedLists on: without a list a user has "normal", and the default QOS if one is set.
func GrantedQos(v *state.View, account, user string) []string {
	if listed := listedQos(v, account, user); len(listed) > 0 {
		return listed
	}
	return slices.Compact([]string{Normal, cmp.Or(DefaultQos(v, account, user), Normal)})
}

// listedQos returns the user's own list, or that of the nearest account that has one.
func listedQos(v *state.View, account, user string) []string {
	if m := MembershipOf(AccountOf(v, account), user); len(m.GetQos()) > 0 {
		return m.Qos
	}
	for above := range v.Sums().Above(account) {
		if a := AccountOf(v, above); len(a.GetQos()) > 0 {
			return a.Qos
		}
	}
	return nil
}

// DefaultQos returns the quality of service of a user's jobs in an account that name none; empty if there is none.
func DefaultQos(v *state.View, account, user string) string {
	if m := MembershipOf(AccountOf(v, account), user); m.GetDefaultQos() != "" {
		return m.DefaultQos
	}
	for above := range v.Sums().Above(account) {
		if a := AccountOf(v, above); a.GetDefaultQos() != "" {
			return a.DefaultQos
		}
	}
	return ""
}

// Covers reports whether a list names an account or one above it.
func Covers(v *state.View, list []string, account string) bool {
	for above := range v.Sums().Above(account) {
		if slices.Contains(list, above) {
			return true
		}
	}
	return false
}

// PartitionAdmits reports whether jobs of an account, and with a QOS, may use a partition. A denial wins over an allowance.
func PartitionAdmits(v *state.View, p *apiv1.Partition, account, qos string) (accountOK, qosOK bool) {
	accountOK, qosOK = PartitionAllows(p, account, qos)
	if v.Level() >= level.ClosedLists {
		allowed := len(p.AllowAccounts) == 0 || Covers(v, p.AllowAccounts, account)
		accountOK = allowed && !Covers(v, p.DenyAccounts, account)
	}
	return accountOK, qosOK
}

// PartitionAllows is PartitionAdmits below level.ClosedLists: it compares the account's own name only.
func PartitionAllows(p *apiv1.Partition, account, qos string) (accountOK, qosOK bool) {
	accountOK = (len(p.AllowAccounts) == 0 || slices.Contains(p.AllowAccounts, account)) && !slices.Contains(p.DenyAccounts, account)
	return accountOK, (len(p.AllowQos) == 0 || slices.Contains(p.AllowQos, qos)) && !slices.Contains(p.DenyQos, qos)
}
