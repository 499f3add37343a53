package clusterconfig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The checks in this file are for servers. Apply makes none of them, so they hold at every feature level.

// maxAccessWarnings bounds the warnings of one answer to a screenful.
const maxAccessWarnings = 50

// accessList is a list of names that decides who may use something.
type accessList struct {
	where string // "deny_accounts of partition gpu"
	kind  state.EntryKind
	names []string
}

// CheckPartitionLists refuses entries of the partitions' access lists that are certainly mistyped, and warns of entries that have
// no effect. An unknown name is only a warning because the account may be created next.
func CheckPartitionLists(v *state.View, c *apiv1.Configuration) (*apiv1.ErrorDetail, []string) {
	var lists []accessList
	var warnings []string
	for _, p := range c.GetPartitions() {
		lists = append(lists,
			accessList{"allow_accounts of partition " + p.Name, state.EntryAccount, p.AllowAccounts},
			accessList{"deny_accounts of partition " + p.Name, state.EntryAccount, p.DenyAccounts},
			accessList{"allow_qos of partition " + p.Name, state.EntryQos, p.AllowQos},
			accessList{"deny_qos of partition " + p.Name, state.EntryQos, p.DenyQos},
			accessList{"allow_groups of partition " + p.Name, state.EntryUser, p.AllowGroups})
		if p.Qos != "" {
			lists = append(lists, accessList{"qos of partition " + p.Name, state.EntryQos, []string{p.Qos}})
		}
		if len(p.AllowAccounts)+len(p.DenyAccounts)+len(p.AllowQos)+len(p.DenyQos) > 0 && !c.Settings.GetEnforceAccounts() {
			warnings = append(warnings, unenforced("partition "+p.Name))
		}
	}
	refusal, unknown := checkLists(v, "CONFIGURATION_INVALID", lists)
	return refusal, firstWarnings(append(unknown, warnings...))
}

// CheckReservationLists is CheckPartitionLists for a reservation. It does not know which users exist.
func CheckReservationLists(v *state.View, r *apiv1.Reservation) (*apiv1.ErrorDetail, []string) {
	refusal, warnings := checkLists(v, "RESERVATION_INVALID", []accessList{
		{"users of reservation " + r.Name, state.EntryUser, withoutSigns(r.Users)},
		{"groups of reservation " + r.Name, state.EntryUser, r.Groups},
		{"accounts of reservation " + r.Name, state.EntryAccount, withoutSigns(r.Accounts)},
		{"QOS of reservation " + r.Name, state.EntryQos, r.Qos},
	})
	if len(r.Users)+len(r.Groups) == 0 && len(r.Accounts)+len(r.Qos) > 0 && !quota.Enforced(v) {
		warnings = append(warnings, unenforced("reservation "+r.Name))
	}
	return refusal, firstWarnings(warnings)
}

// withoutSigns returns the names in a list that may deny them as "-name".
func withoutSigns(list []string) (names []string) {
	for _, entry := range list {
		names = append(names, strings.TrimPrefix(entry, "-"))
	}
	return names
}

func unenforced(subject string) string {
	return "the access lists of " + subject + " keep nobody out while enforce_accounts is off: users can name any account and QOS"
}

// checkLists returns the first mistyped name as a refusal, and a warning for every name that matches nothing, mistyped or not.
func checkLists(v *state.View, reason string, lists []accessList) (refusal *apiv1.ErrorDetail, warnings []string) {
	for _, list := range lists {
		for _, name := range list.names {
			if mistake := mistakeIn(v, list.kind, name); mistake != "" {
				detail := txn.Refuse(reason, list.where, "%q in %s matches nothing: %s", name, list.where, mistake)
				refusal = cmp.Or(refusal, detail)
				warnings = append(warnings, detail.Sentence)
			} else if list.kind != state.EntryUser && !isKnown(v, list.kind, name) {
				warnings = append(warnings, fmt.Sprintf("%q in %s matches no %s; check the spelling, or add it with sacctmgr", name, list.where, list.kind))
			}
		}
	}
	return refusal, warnings
}

func mistakeIn(v *state.View, kind state.EntryKind, name string) string {
	lower := strings.ToLower(name)
	switch {
	case name == "":
		return "remove the empty entry"
	case strings.Contains(name, ","):
		return "write each name as its own entry"
	case strings.ContainsFunc(name, unicode.IsSpace):
		return "remove the blanks"
	case kind != state.EntryUser && name != lower && isKnown(v, kind, lower):
		return fmt.Sprintf("names are case-sensitive; write %q", lower)
	default:
		return ""
	}
}

func isKnown(v *state.View, kind state.EntryKind, name string) bool {
	if kind == state.EntryAccount && name == state.RootAccount {
		return true
	}
	if kind == state.EntryQos && quota.MeansNone(v, name) {
		return true
	}
	return v.Entry(kind.Key(name)) != nil
}

func firstWarnings(all []string) []string {
	if len(all) <= maxAccessWarnings {
		return all
	}
	return append(all[:maxAccessWarnings], fmt.Sprintf("and %d more warnings", len(all)-maxAccessWarnings))
}

// RaiseWarnings says whose access changes if the feature level is raised to target. It judges by the jobs that the cluster
// remembers, ended ones included, and looks at all of them.
func RaiseWarnings(v *state.View, target uint32) []string {
	if v.Level() >= level.ClosedLists || target < level.ClosedLists {
		return nil
	}
	var warnings []string
	if quota.Enforced(v) {
		warnings = append(lostQos(v), ungrantedQos(v)...)
	}
	return firstWarnings(append(warnings, widenedPartitions(v)...))
}

// lostQos names the users who have used a QOS that they may use now and may not use from level.ClosedLists.
func lostQos(v *state.View) []string {
	type use struct{ user, account, qos string }
	used := map[use]bool{}
	for job := range v.Jobs(0) {
		used[use{job.Owner.User, job.Spec.Account, job.Spec.Qos}] = true
	}
	warnings := map[string]bool{}
	for u := range used {
		listed := quota.AllowedQos(v, u.account, u.user)
		allowedNow := u.qos == "" || len(listed) == 0 || slices.Contains(listed, u.qos)
		qos := cmp.Or(u.qos, quota.DefaultQos(v, u.account, u.user), quota.Normal)
		if u.account != "" && allowedNow && !slices.Contains(quota.GrantedQos(v, u.account, u.user), qos) {
			warnings[fmt.Sprintf("user %s has jobs with QOS %s in account %s, and cannot submit more from level %d; to allow it: sacctmgr modify user %s where account=%s set qos+=%s",
				u.user, qos, u.account, level.ClosedLists, u.user, u.account, qos)] = true
		}
	}
	return slices.Sorted(maps.Keys(warnings))
}

// ungrantedQos names each QOS that no account, user or partition refers to.
func ungrantedQos(v *state.View) []string {
	granted := map[string]bool{quota.Normal: true}
	grant := func(names []string, byDefault string) {
		granted[byDefault] = true
		for _, name := range names {
			granted[name] = true
		}
	}
	for e := range v.Entries(state.EntryAccount) {
		grant(e.GetAccount().Qos, e.GetAccount().DefaultQos)
		for _, member := range e.GetAccount().Users {
			grant(member.Qos, member.DefaultQos)
		}
	}
	for _, p := range v.Configuration().GetPartitions() {
		granted[p.Qos] = true
	}
	var warnings []string
	for e := range v.Entries(state.EntryQos) {
		if name := e.GetQos().Name; !granted[name] {
			warnings = append(warnings, fmt.Sprintf("nobody can use QOS %s from level %d; to allow it: sacctmgr modify account NAME set qos+=%s",
				name, level.ClosedLists, name))
		}
	}
	return warnings
}

// widenedPartitions names the partitions whose allow_accounts begin to admit sub-accounts.
func widenedPartitions(v *state.View) []string {
	var warnings []string
	for _, p := range v.Configuration().GetPartitions() {
		for e := range v.Entries(state.EntryAccount) {
			name := e.GetAccount().Name
			if !slices.Contains(p.AllowAccounts, name) && quota.Covers(v, p.AllowAccounts, name) && !quota.Covers(v, p.DenyAccounts, name) {
				warnings = append(warnings, fmt.Sprintf("from level %d partition %s also admits sub-accounts such as %s; use deny_accounts to keep them out",
					level.ClosedLists, p.Name, name))
				break
			}
		}
	}
	return warnings
}
