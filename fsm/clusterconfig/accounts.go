package clusterconfig

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/accounts"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// AccountsChanged returns when accounts, users or qualities of service were changed last; nil if never.
func AccountsChanged(v *state.View) *apiv1.Revision { return accounts.Changed(v) }

// AccountChanges is what a change of accounts does to the catalogue.
type AccountChanges struct {
	// Put are the new and changed entries, without revisions.
	Put []*logv1.Entry
	// Removed are keys.
	Removed []string
}

// ChangeAccounts changes accounts, users and QOS: all of it or nothing.
func ChangeAccounts(tx txn.Tx, op *logv1.ChangeAccounts) *logv1.Result {
	r := op.GetRequest()
	if r == nil {
		r = &apiv1.ChangeAccountsRequest{}
	}
	entries, refusal := CheckAccountChange(tx.View(), r, tx.State.Configuration())
	if refusal != nil {
		return txn.Refused(refusal)
	}
	RecordChange(tx, nil, entries)
	StoreAccounts(tx, entries)
	return &logv1.Result{}
}

// CheckConfigure refuses a configuration that is invalid, or that was edited from an outdated revision.
func CheckConfigure(v *state.View, c *logv1.Configure) *apiv1.ErrorDetail {
	if c.Expected != nil && records.CompareRevisions(c.Expected, v.ConfigurationRevision()) != 0 {
		return txn.Refuse("CONFIGURATION_CHANGED", "cluster", "the configuration was changed meanwhile; read it again and repeat the change")
	}
	return checkConfiguration(c.Configuration, v.Level() >= level.PartitionKeys)
}

// CheckAccountChange judges a change of accounts against the configuration that will be in force with it. r may be nil.
func CheckAccountChange(v *state.View, r *apiv1.ChangeAccountsRequest, c *apiv1.Configuration) (AccountChanges, *apiv1.ErrorDetail) {
	if r == nil {
		return AccountChanges{}, nil
	}
	if r.Expected != nil && records.CompareRevisions(r.Expected, AccountsChanged(v)) != 0 {
		return AccountChanges{}, txn.Refuse("ACCOUNTS_CHANGED", "accounts", "the accounts were changed meanwhile; read them again and repeat the change")
	}
	put, removed, refusal := accounts.ChangeWith(v, r, c.GetPartitions())
	return AccountChanges{Put: put, Removed: removed}, refusal
}

// StoreAccounts stores a checked change of accounts.
func StoreAccounts(tx txn.Tx, entries AccountChanges) {
	for _, e := range entries.Put {
		e.Revision = tx.Revision
		tx.State.PutEntry(e)
	}
	for _, key := range entries.Removed {
		tx.State.RemoveEntry(key)
	}
	tx.State.CountAccounts()
}

// CheckUnenforcedLimits warns of each account or QOS that has a limit while enforce_accounts is off.
func CheckUnenforcedLimits(settings *apiv1.Settings, accounts []*apiv1.Account, qos []*apiv1.Qos) []*apiv1.ErrorDetail {
	if settings.GetEnforceAccounts() {
		return nil
	}
	var limited []string
	for _, account := range accounts {
		isLimited := hasLimit(account.GetLimits()) || hasLimit(account.GetUserLimits())
		for _, member := range account.GetUsers() {
			isLimited = isLimited || hasLimit(member.GetLimits()) || member.GroupJobs != nil || member.GroupSubmitted != nil
		}
		if isLimited {
			limited = append(limited, state.EntryAccount.String()+" "+account.GetName())
		}
	}
	for _, q := range qos {
		if hasLimit(q.GetLimits()) || hasLimit(q.GetUserLimits()) || hasLimit(q.GetAccountLimits()) {
			limited = append(limited, state.EntryQos.String()+" "+q.GetName())
		}
	}
	var warnings []*apiv1.ErrorDetail
	for _, subject := range limited {
		warnings = append(warnings, &apiv1.ErrorDetail{Subject: subject, Sentence: fmt.Sprintf(
			"the limits of %s have no effect while enforce_accounts is off; set it to true in the cluster's settings", subject)})
	}
	return warnings
}

// CheckUnenforcedLimitsOf is CheckUnenforcedLimits for all accounts and QOS of a view.
func CheckUnenforcedLimitsOf(v *state.View) []*apiv1.ErrorDetail {
	var accounts []*apiv1.Account
	for entry := range v.Entries(state.EntryAccount) {
		accounts = append(accounts, entry.GetAccount())
	}
	var qos []*apiv1.Qos
	for entry := range v.Entries(state.EntryQos) {
		qos = append(qos, entry.GetQos())
	}
	return CheckUnenforcedLimits(v.Settings(), accounts, qos)
}

func hasLimit(limits *apiv1.Limits) bool { return proto.Size(limits) > 0 }
