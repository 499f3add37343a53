package watch

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/watch/nccl"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Each node asks NCCL, because only it knows its processes, and each rank answers each query. maxAskingNodes bounds
// that square.
const maxAskingNodes = 256

func mayAskNCCL(order *nodev1.DesiredAttempt) bool {
	return environ.CountNodes(order.GetNodeList()) <= maxAskingNodes
}

func listPIDs(tasks []*nodev1.TaskUsage) (pids []int) {
	for _, task := range tasks {
		for _, pid := range task.Pids {
			pids = append(pids, int(pid))
		}
	}
	return pids
}

// findLag returns the rank among the tasks that NCCL shows the others to wait for; nil if there is none.
// NCCL counts launches, so a sound rank that waits for its GPU falls behind those that queue more. g may be nil.
func findLag(ctx context.Context, order *nodev1.DesiredAttempt, tasks []*nodev1.TaskUsage, g *gauge) *apiv1.CollectiveLag {
	if !mayAskNCCL(order) {
		return nil
	}
	pids := listPIDs(tasks)
	status, err := nccl.Query(ctx, pids)
	if err != nil {
		return nil // Most jobs have no NCCL.
	}
	lag, found := status.FindLag(slices.DeleteFunc(pids, g.waitsForDevice))
	if !found {
		return nil
	}
	return &apiv1.CollectiveLag{Rank: lag.Rank, Collectives: lag.Collectives}
}
