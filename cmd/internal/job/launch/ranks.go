package launch

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// NodeRanks are the tasks of a step on one node.
type NodeRanks struct {
	// Name is the node's.
	Name string
	// Ranks ascend.
	Ranks []uint32
}

// RanksByNode returns the nodes of a step in their order, each once.
func RanksByNode(shares []*apiv1.NodeShare) []NodeRanks {
	var nodes []NodeRanks
	for _, node := range byNode(shares) {
		nodes = append(nodes, NodeRanks{Name: node.share.GetNode(), Ranks: node.ranks})
	}
	return nodes
}
