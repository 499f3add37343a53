package desired

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// viewOfLiveNodes has only nodes that are up.
type viewOfLiveNodes struct{ *fakeView }

func (v viewOfLiveNodes) Node(number uint32) *apiv1.Node {
	node := v.fakeView.Node(number)
	node.State = apiv1.NodeState_NODE_STATE_UP
	return node
}

func TestEveryPairOfFewNodesAndEveryNeighbourOfManyIsWatched(t *testing.T) {
	for _, count := range []int{1, 2, 3, 4, 5, 6, 7, 300} {
		placement := &apiv1.Placement{Groups: []*apiv1.NodeGroup{{}, {}}}
		for i := range count {
			group := placement.Groups[2*i/count]
			group.Nodes = append(group.Nodes, uint32(i))
		}
		watched := map[string]bool{}
		for i := range count {
			peers := watchedPeers(viewOfLiveNodes{}, placement, i)
			if len(peers) > 3 {
				t.Errorf("node %d of %d watches %v", i, count, peers)
			}
			for _, peer := range peers {
				watched[fmt.Sprintf("n%d %s", i, peer.Name)], watched[fmt.Sprintf("%s n%d", peer.Name, i)] = true, true
			}
		}
		for i := range count {
			for j := range count {
				got, isRequired := watched[fmt.Sprintf("n%d n%d", i, j)], i != j && (count <= 7 || j == (i+1)%count)
				if isRequired && !got || i == j && got {
					t.Errorf("of %d nodes, the path from %d to %d is watched: %t", count, i, j, got)
				}
			}
		}
	}
}
