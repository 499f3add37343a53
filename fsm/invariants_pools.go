package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// checkPoolInvariants checks that the configuration, the nodes' power states, their indexes and the pools' tokens agree.
func checkPoolInvariants(v *View) error {
	inPools, indexed, powered := 0, 0, 0
	for n := range v.Nodes() {
		if !pools.IsOff(n) {
			powered++
		}
		if n.Power == nil {
			continue
		}
		inPools++
		if err := checkPoolNode(v, n); err != nil {
			return fmt.Errorf("node %s (%s): %w", n.Spec.Name, records.DescribePower(n), err)
		}
	}
	for _, config := range v.Configuration().GetNodePools() {
		indexed += len(slices.Collect(v.PoolNodes(config.Name)))
		names, _ := pools.Names(config)
		for _, name := range names {
			if v.NodeByName(name).GetPower().GetPool() != config.Name {
				return fmt.Errorf("pool %s has no record of node %s", config.Name, name)
			}
		}
	}
	if inPools != indexed || powered != v.PoweredNodeCount() {
		return fmt.Errorf("%d nodes are in pools and %d powered; the indexes say %d and %d", inPools, powered, indexed, v.PoweredNodeCount())
	}
	for entry := range v.Entries(state.EntryJoinToken) {
		token := entry.GetJoinToken()
		if token.Node != "" && (token.Joins > 1 || v.NodeByName(token.Node).GetPower().GetJoinTokenId() != token.Id) {
			return fmt.Errorf("join token %s of node %s has outlived its request, or admitted %d machines", token.Id, token.Node, token.Joins)
		}
	}
	return nil
}

func checkPoolNode(v *View, n *apiv1.Node) error {
	switch {
	case pools.Configured(v, n.Power.Pool) == nil:
		return fmt.Errorf("its pool %s does not exist", n.Power.Pool)
	case pools.IsOff(n) && n.State != records.NodeDown:
		return fmt.Errorf("it is %s", n.State)
	case n.Power.State == pools.Starting && len(n.Owners) > 0:
		return fmt.Errorf("it has the owners %v", n.Owners)
	case n.Power.JoinTokenId != "" && n.Power.State != pools.Starting:
		return fmt.Errorf("it has the join token %s", n.Power.JoinTokenId)
	case power.IsDueForRelease(n) && records.OpenRestore(v) == nil:
		return fmt.Errorf("it waits for its release with the owners %v", n.Owners)
	}
	return nil
}
