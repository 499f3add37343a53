package fsm

import (
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/power"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// configure replaces the configuration, and changes the accounts with it. Everything is checked before anything is stored. Jobs
// that run, or wait in a partition that is gone, stay as they are.
func (m *Machine) configure(c *logv1.Configure) *logv1.Result {
	c.Configuration = power.WithKeptPools(&m.s.View, c) // The entry is not shared, and the audit record is made from it.
	if refusal := clusterconfig.CheckConfigure(&m.s.View, c); refusal != nil {
		return txn.Refused(refusal)
	}
	entries, refusal := clusterconfig.CheckAccountChange(&m.s.View, c.Accounts, c.Configuration)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	nodes, refusal := power.PlanPoolNodes(&m.s.View, c.Configuration, m.store.Revision)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	clusterconfig.RecordChange(m.store.Tx, c.Configuration, entries)
	if c.FollowedFile != nil {
		clusterconfig.RecordFollowedFile(m.store.Tx, c.FollowedFile)
	}
	m.power.StorePoolNodes(c.Configuration, nodes)
	if c.Accounts != nil {
		clusterconfig.StoreAccounts(m.store.Tx, entries)
	}
	deadline := longestDeadline(&m.s.View)
	if err := m.s.Configure(c.Configuration, m.store.Revision); err != nil {
		panic("fsm: checked configuration: " + err.Error()) // CheckConfiguration expanded the same lists
	}
	m.keepFormerLease(deadline)
	return &logv1.Result{}
}

// Preview returns the view that a change would lead to, or the refusal that Apply would give. A nil c.Configuration is unchanged.
func Preview(v *View, c *logv1.Configure) (*View, *apiv1.ErrorDetail) {
	configuration := v.Configuration()
	if c.Configuration != nil {
		configuration = power.WithKeptPools(v, c)
		if refusal := clusterconfig.CheckConfigure(v, &logv1.Configure{Configuration: configuration, Expected: c.Expected}); refusal != nil {
			return nil, refusal
		}
	}
	entries, refusal := clusterconfig.CheckAccountChange(v, c.Accounts, configuration)
	if refusal != nil {
		return nil, refusal
	}
	nodes, refusal := power.PlanPoolNodes(v, configuration, v.Revision())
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
	result := m.store.Reservations.Change(m.store.Tx, c)
	if updated := c.GetRequest().GetUpdate(); updated != nil && result.Refusal == nil {
		m.launch.MoveCapsIn(updated.Name)
	}
	return result
}
