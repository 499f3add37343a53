package hangs

import (
	"cmp"
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// addLag adds a node's lag, which may be nil. Below level.CollectiveCounts no command has one.
func addLag(old []*apiv1.CollectiveLag, node string, lag *apiv1.CollectiveLag) []*apiv1.CollectiveLag {
	if lag == nil {
		return old
	}
	lags := append(slices.Clone(old), &apiv1.CollectiveLag{Node: node, Rank: lag.Rank, Collectives: lag.Collectives})
	slices.SortStableFunc(lags, func(a, b *apiv1.CollectiveLag) int { return cmp.Compare(a.Node, b.Node) })
	return lags[:min(len(lags), maxRanks)]
}

// findLaggingNodes returns the nodes that NCCL shows the others to wait for, if they are few.
func findLaggingNodes(lags []*apiv1.CollectiveLag, nodes int) (found []*apiv1.Evidence) {
	if isAlone := len(lags) == 1 && nodes > 1; !isAlone && !areFew(len(lags), nodes) {
		return nil
	}
	for _, lag := range lags {
		message := fmt.Sprintf("rank %d on node %s was behind in NCCL's collectives, by %d", lag.Rank, lag.Node, lag.Collectives)
		if lag.Collectives == 0 {
			message = fmt.Sprintf("rank %d on node %s did not answer NCCL", lag.Rank, lag.Node)
		}
		found = append(found, &apiv1.Evidence{Kind: apiv1.Evidence_KIND_STALLED_FIRST, Node: lag.Node, Message: message})
	}
	return found
}
