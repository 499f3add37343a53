package power

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Every name of a pool has a node record. A record leaves its pool only when no machine exists for it, so nothing that is paid
// for is forgotten.

// WithKeptPools returns the configuration that a change sets.
func WithKeptPools(v *state.View, c *logv1.Configure) *apiv1.Configuration {
	if !c.KeepNodePools || c.Configuration == nil {
		return c.Configuration
	}
	configuration := proto.CloneOf(c.Configuration)
	configuration.NodePools = v.Configuration().GetNodePools()
	return configuration
}

// poolPlan collects the node records that a configuration adds, changes and removes. It only reads the view.
type poolPlan struct {
	v        *state.View
	revision *apiv1.Revision
	nextNode uint32
	nodes    []*apiv1.Node
}

// PlanPoolNodes returns the records to store for a configuration that CheckConfiguration has accepted.
func PlanPoolNodes(v *state.View, c *apiv1.Configuration, revision *apiv1.Revision) ([]*apiv1.Node, *apiv1.ErrorDetail) {
	plan := &poolPlan{v: v, revision: revision, nextNode: v.NextNodeNumber()}
	named := map[string]bool{}
	for _, config := range c.GetNodePools() {
		names, _ := pools.Names(config)
		isChanged := !proto.Equal(config, pools.Configured(v, config.Name))
		kept := pools.KeptSet(config)
		for _, name := range names {
			named[name] = true
			if !isChanged {
				continue
			}
			if refusal := plan.include(config, name, kept[name]); refusal != nil {
				return nil, refusal
			}
		}
	}
	for _, old := range v.Configuration().GetNodePools() {
		config := pools.Find(c, old.Name)
		for n := range v.PoolNodes(old.Name) {
			if hasMachine(n) && providerKind(config) != providerKind(old) {
				return nil, refuseMachineExists(n, "the pool cannot be removed or get another kind of provider")
			}
			if !named[n.Spec.Name] {
				plan.exclude(n)
			}
		}
	}
	return plan.nodes, nil
}

// hasMachine reports whether a pool node's machine, or work on it, may exist.
func hasMachine(n *apiv1.Node) bool { return n.Power.State != pools.Down || len(n.Owners) > 0 }

func providerKind(config *apiv1.NodePool) string {
	switch {
	case config.GetPrograms() != nil:
		return "programs"
	case config.GetKubernetes() != nil:
		return "kubernetes"
	case config.GetLocal() != nil:
		return "local"
	}
	return ""
}

func refuseMachineExists(n *apiv1.Node, consequence string) *apiv1.ErrorDetail {
	return txn.Refuse("POOL_IN_USE", txn.PoolSubject(n.Power.Pool), "node %s of pool %s may still have a machine, so %s; set min_nodes to 0, "+
		"release the nodes with `muster pools down --when-idle`, and wait until they are powered down", n.Spec.Name, n.Power.Pool, consequence)
}

// include gives a name of a new or changed pool its record.
func (p *poolPlan) include(config *apiv1.NodePool, name string, isKept bool) *apiv1.ErrorDetail {
	host := access.HostRecord(p.v, name)
	isLoginHost := host.GetRole() == apiv1.HostRole_HOST_ROLE_LOGIN && host.RemoveTime == nil
	if isLoginHost || records.IsControllerName(p.v, name) {
		return clusterconfig.RefusePool(config.Name, "%s is a controller or a login host, which must not be powered down; leave it out of nodes", name)
	}
	n := p.v.NodeByName(name)
	switch {
	case n == nil:
		return p.create(config, name)
	case n.Power == nil: // A static node is adopted with its machine.
		p.change(n, func(n *apiv1.Node) { n.Power = &apiv1.NodePower{Pool: config.Name, State: pools.Up, Since: p.v.Now()} })
	case n.Power.Pool != config.Name && hasMachine(n):
		return refuseMachineExists(n, "it cannot move to pool "+config.Name)
	default:
		retires := !isKept && p.isOutdated(n, config)
		p.change(n, func(n *apiv1.Node) {
			reshapeNode(n, config)
			if retires && !n.Power.ReleaseWhenIdle {
				releaseWhenIdle(n, causeIdle, p.v.Now())
			}
		})
	}
	return nil
}

// isOutdated reports whether a node's machine, or the one that was requested for it, must be replaced by one of a new shape. Only a
// change of the shape marks a node, so a provider that keeps delivering small machines causes no cycle.
func (p *poolPlan) isOutdated(n *apiv1.Node, config *apiv1.NodePool) bool {
	isActive := n.Power.State == pools.Up || n.Power.State == pools.Starting
	if !isActive || n.Power.Undersized {
		return false
	}
	isReshaped := !proto.Equal(config.Shape, pools.Configured(p.v, config.Name).GetShape())
	return (isReshaped || pools.IsRetired(n)) && pools.IsOutdated(config.Shape, n.Spec)
}

func (p *poolPlan) create(config *apiv1.NodePool, name string) *apiv1.ErrorDetail {
	n := &apiv1.Node{
		Revision: p.revision, Spec: pools.ShapeSpec(config.Shape, name), Instance: &apiv1.Instance{}, State: records.NodeDown,
		Power: &apiv1.NodePower{Pool: config.Name, State: pools.Down, Since: p.v.Now()},
	}
	switch removed := p.v.RemovedNode(name); {
	case removed != nil:
		n.Number, n.Epoch = removed.Number, removed.Epoch
	case p.nextNode > bounds.MaxNodes:
		return clusterconfig.RefusePool(config.Name, "the cluster would have more than %d nodes, removed ones included; name fewer, or reuse removed names", bounds.MaxNodes)
	default:
		n.Number = p.nextNode
		p.nextNode++
	}
	p.nodes = append(p.nodes, n)
	return nil
}

// reshapeNode adapts a copy of a node to the new configuration of its pool. A machine that is up keeps its own specification.
func reshapeNode(n *apiv1.Node, config *apiv1.NodePool) {
	n.Power = proto.CloneOf(n.Power)
	n.Power.Pool = config.Name
	if pools.IsRetired(n) {
		n.Power.ReleaseWhenIdle = false
		if pools.IsDrainedForRelease(n) {
			nodes.Undrain(n)
		}
	}
	if pools.IsOff(n) {
		clearUndersized(n)
		restoreShape(n, config)
	}
}

// restoreShape gives a copy of a node its pool's shape, unless attempts still hold devices of its last machine.
func restoreShape(n *apiv1.Node, config *apiv1.NodePool) {
	spec := pools.ShapeSpec(config.Shape, n.Spec.Name)
	if len(n.Owners) == 0 && !proto.Equal(spec, n.Spec) {
		n.Spec = spec
	}
}

// exclude removes a node whose name has left its pool. One that has a machine is released once it is idle, and removed then.
func (p *poolPlan) exclude(n *apiv1.Node) {
	switch {
	case !hasMachine(n):
		p.nodes = append(p.nodes, nodes.RemovedRecord(n, p.revision, p.v.Now()))
	case n.Power.State == pools.Up || n.Power.State == pools.Starting:
		p.change(n, func(n *apiv1.Node) { releaseWhenIdle(n, causeIdle, p.v.Now()) })
	}
}

func (p *poolPlan) change(n *apiv1.Node, change func(*apiv1.Node)) {
	next := state.CopyNode(n)
	change(next)
	if !proto.Equal(n, next) {
		next.Revision = p.revision
		p.nodes = append(p.nodes, next)
	}
}

// StorePoolNodes carries out a plan. It must be called before the configuration is replaced.
func (m *Manager) StorePoolNodes(c *apiv1.Configuration, nodes []*apiv1.Node) {
	for _, n := range nodes {
		if n.Number == m.State.NextNodeNumber() {
			m.State.TakeNodeNumber()
		}
		m.PutNode(n)
		m.State.Touch(n.Number)
		m.Devices.QueueKeptCheck(n, n.Epoch) // A drained node cannot stay kept for a restart.
		m.noteDueForRelease(n)
	}
	for _, entry := range slices.Collect(m.State.Entries(state.EntryPool)) {
		name := entry.GetPoolStatus().GetName()
		switch config := pools.Find(c, name); {
		case config == nil:
			m.State.RemoveEntry(entry.Key)
		case !proto.Equal(config, pools.Configured(m.View(), name)): // The change may be the repair.
			m.endBackOff(name)
		}
	}
}
