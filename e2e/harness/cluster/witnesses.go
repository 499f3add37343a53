package cluster

import (
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// AwaitWitnesses waits until every node that is up has confirmed witnesses that have not rebooted since. A node that dies sooner is fenced
// only after the length of an extension.
func (c *Cluster) AwaitWitnesses() {
	c.t.Helper()
	api := c.Client()
	c.Eventually(Slack(time.Minute), "every node has confirmed its witnesses", func() bool {
		time.Sleep(time.Second / 2) // Listings would take the controllers' time.
		list, err := api.Cluster().ListNodes(c.t.Context(), &apiv1.ListNodesRequest{})
		if err != nil {
			return false
		}
		epochs := map[uint32]uint32{}
		for _, n := range list.Nodes {
			epochs[n.Number] = n.Epoch
		}
		return !slices.ContainsFunc(list.Nodes, func(n *apiv1.Node) bool {
			return n.State == apiv1.NodeState_NODE_STATE_UP && !hasCurrentWitnesses(n, epochs)
		})
	})
}

func hasCurrentWitnesses(n *apiv1.Node, epochs map[uint32]uint32) bool {
	if len(n.WitnessSets) != 1 || n.WitnessSets[0].PollsPeers {
		return false
	}
	for i, witness := range n.WitnessSets[0].Nodes {
		if n.WitnessSets[0].Epochs[i] != epochs[witness] {
			return false
		}
	}
	return true
}
