package fsm

import (
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// configure replaces the configuration, and changes the accounts with it. Everything is checked before anything is stored. Jobs
// that run, or wait in a partition that is gone, stay as they are.
func (m *Machine) configure(c *logv1.Configure) *logv1.Result {
	c.Configuration = withKeptPools(&m.s.View, c) // The entry is not shared, and the audit record is made from it.
	if refusal := clusterconfig.CheckConfigure(&m.s.View, c); refusal != nil {
		return txn.Refused(refusal)
	}
	entries, refusal := clusterconfig.CheckAccountChange(&m.s.View, c.Accounts, c.Configuration)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	nodes, refusal := planPoolNodes(&m.s.View, c.Configuration, m.rev)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	clusterconfig.RecordChange(m.tx(), c.Configuration, entries)
	if c.FollowedFile != nil {
		clusterconfig.RecordFollowedFile(m.tx(), c.FollowedFile)
	}
	m.storePoolNodes(c.Configuration, nodes)
	if c.Accounts != nil {
		clusterconfig.StoreAccounts(m.tx(), entries)
	}
	deadline := longestDeadline(&m.s.View)
	if err := m.s.Configure(c.Configuration, m.rev); err != nil {
		panic("fsm: checked configuration: " + err.Error()) // CheckConfiguration expanded the same lists
	}
	m.keepFormerLease(deadline)
	return &logv1.Result{}
}

// Preview returns the view that a change would lead to, or the refusal that Apply would give. A nil c.Configuration is unchanged.
func Preview(v *View, c *logv1.Configure) (*View, *apiv1.ErrorDetail) {
	configuration := v.Configuration()
	if c.Configuration != nil {
		configuration = withKeptPools(v, c)
		if refusal := clusterconfig.CheckConfigure(v, &logv1.Configure{Configuration: configuration, Expected: c.Expected}); refusal != nil {
			return nil, refusal
		}
	}
	entries, refusal := clusterconfig.CheckAccountChange(v, c.Accounts, configuration)
	if refusal != nil {
		return nil, refusal
	}
	nodes, refusal := planPoolNodes(v, configuration, v.Revision())
	if refusal != nil {
		return nil, refusal
	}
	after, err := v.PreviewWithNodes(configuration, entries.Put, entries.Removed, nodes)
	if err != nil {
		panic("fsm: checked configuration: " + err.Error()) // CheckConfiguration expanded the same lists
	}
	return after, nil
}

func (m *Machine) changeReservation(c *logv1.ChangeReservation) *logv1.Result {
	result := m.reservations.Change(m.tx(), c)
	if updated := c.GetRequest().GetUpdate(); updated != nil && result.Refusal == nil {
		m.moveCapsIn(updated.Name)
	}
	return result
}
