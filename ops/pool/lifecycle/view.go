package lifecycle

import (
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// NodesOf returns the nodes of a pool as the state has them, without what a leader remembers.
func NodesOf(view *state.View, pool string) []Node {
	var nodes []Node
	for record := range view.PoolNodes(pool) {
		nodes = append(nodes, Node{
			Number: record.GetNumber(), Name: record.GetSpec().GetName(), Power: record.GetPower(),
			IsDown:    record.State == apiv1.NodeState_NODE_STATE_DOWN,
			HasOwners: len(record.Owners) > 0, DrainsHost: pools.DrainOfMachine(record) != nil,
		})
	}
	return nodes
}
