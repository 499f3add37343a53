package fsm

import (
	"github.com/muster-hpc/muster/fsm/accounts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// entryChanges is what a change of accounts does to the catalogue.
type entryChanges struct {
	// put are the new and changed entries, without revisions.
	put []*logv1.Entry
	// removed are keys.
	removed []string
}

// configure replaces the configuration, and changes the accounts with it. Everything is checked before anything is stored. Jobs
// that run, or wait in a partition that is gone, stay as they are.
func (m *Machine) configure(c *logv1.Configure) *logv1.Result {
	c.Configuration = withKeptPools(&m.s.View, c) // The entry is not shared, and the audit record is made from it.
	if refusal := checkConfigure(&m.s.View, c); refusal != nil {
		return refused(refusal)
	}
	entries, refusal := checkAccountChange(&m.s.View, c.Accounts, c.Configuration)
	if refusal != nil {
		return refused(refusal)
	}
	nodes, refusal := planPoolNodes(&m.s.View, c.Configuration, m.rev)
	if refusal != nil {
		return refused(refusal)
	}
	m.recordChange(c.Configuration, entries)
	m.storePoolNodes(c.Configuration, nodes)
	if c.Accounts != nil {
		m.storeEntries(entries)
	}
	if err := m.s.Configure(c.Configuration, m.rev); err != nil {
		panic("fsm: checked configuration: " + err.Error()) // CheckConfiguration expanded the same lists
	}
	return &logv1.Result{}
}

// changeAccounts changes accounts, users and QOS: all of it or nothing.
func (m *Machine) changeAccounts(op *logv1.ChangeAccounts) *logv1.Result {
	r := op.GetRequest()
	if r == nil {
		r = &apiv1.ChangeAccountsRequest{}
	}
	entries, refusal := checkAccountChange(&m.s.View, r, m.s.Configuration())
	if refusal != nil {
		return refused(refusal)
	}
	m.recordChange(nil, entries)
	m.storeEntries(entries)
	return &logv1.Result{}
}

func checkConfigure(v *View, c *logv1.Configure) *apiv1.ErrorDetail {
	if c.Expected != nil && CompareRevisions(c.Expected, v.ConfigurationRevision()) != 0 {
		return refuse("CONFIGURATION_CHANGED", "cluster", "the configuration was changed meanwhile; read it again and repeat the change")
	}
	return CheckConfiguration(c.Configuration)
}

// checkAccountChange judges a change of accounts against the configuration that will be in force with it. r may be nil.
func checkAccountChange(v *View, r *apiv1.ChangeAccountsRequest, c *apiv1.Configuration) (entryChanges, *apiv1.ErrorDetail) {
	if r == nil {
		return entryChanges{}, nil
	}
	if r.Expected != nil && CompareRevisions(r.Expected, AccountsChanged(v)) != 0 {
		return entryChanges{}, refuse("ACCOUNTS_CHANGED", "accounts", "the accounts were changed meanwhile; read them again and repeat the change")
	}
	put, removed, refusal := accounts.ChangeWith(v, r, c.GetPartitions())
	return entryChanges{put: put, removed: removed}, refusal
}

func (m *Machine) storeEntries(entries entryChanges) {
	for _, e := range entries.put {
		e.Revision = m.rev
		m.s.PutEntry(e)
	}
	for _, key := range entries.removed {
		m.s.RemoveEntry(key)
	}
	m.s.CountAccounts()
}

// Preview returns the view that a change would lead to, or the refusal that Apply would give. A nil c.Configuration is unchanged.
func Preview(v *View, c *logv1.Configure) (*View, *apiv1.ErrorDetail) {
	configuration := v.Configuration()
	if c.Configuration != nil {
		configuration = withKeptPools(v, c)
		if refusal := checkConfigure(v, &logv1.Configure{Configuration: configuration, Expected: c.Expected}); refusal != nil {
			return nil, refusal
		}
	}
	entries, refusal := checkAccountChange(v, c.Accounts, configuration)
	if refusal != nil {
		return nil, refusal
	}
	nodes, refusal := planPoolNodes(v, configuration, v.Revision())
	if refusal != nil {
		return nil, refusal
	}
	after, err := v.PreviewWithNodes(configuration, entries.put, entries.removed, nodes)
	if err != nil {
		panic("fsm: checked configuration: " + err.Error()) // CheckConfiguration expanded the same lists
	}
	return after, nil
}
