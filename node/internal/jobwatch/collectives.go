package jobwatch

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/nccl"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// collectiveCountsLevel is the feature level from which controllers accept a lag.
	collectiveCountsLevel = 11
	// Each node asks NCCL, because only it knows its processes, and each rank answers each query. maxAskingNodes bounds
	// that square.
	maxAskingNodes = 256
)

// lagFinder repeats NCCL's answer within one silence. A query makes the ranks talk, so a job that was asked at every
// inspection would never stand still for long. It is safe for concurrent use.
type lagFinder struct {
	mu  sync.Mutex
	lag *apiv1.CollectiveLag
	// silentSince is the last sign of progress before the query at asked.
	asked, silentSince time.Time
}

func (f *lagFinder) find(ctx context.Context, order *nodev1.DesiredAttempt, tasks []*nodev1.TaskUsage) *apiv1.CollectiveLag {
	f.mu.Lock()
	defer f.mu.Unlock()
	silentSince := order.GetWatch().GetLastSignTime().AsTime()
	isCurrent := silentSince.Equal(f.silentSince) && time.Since(f.asked) < nccl.QuietPause
	if !isCurrent || !order.GetWatch().GetMayBeSound() {
		f.lag, f.asked, f.silentSince = findLag(ctx, order, tasks), time.Now(), silentSince
	}
	return f.lag
}

// findLag returns the rank among the tasks that NCCL shows the others to wait for; nil if there is none.
func findLag(ctx context.Context, order *nodev1.DesiredAttempt, tasks []*nodev1.TaskUsage) *apiv1.CollectiveLag {
	if order.GetFeatureLevel() < collectiveCountsLevel || environ.CountNodes(order.GetNodeList()) > maxAskingNodes {
		return nil
	}
	var pids []int
	for _, task := range tasks {
		for _, pid := range task.Pids {
			pids = append(pids, int(pid))
		}
	}
	status, err := nccl.Query(ctx, pids)
	if err != nil {
		return nil // Most jobs have no NCCL.
	}
	lag, found := status.FindLag(pids)
	if !found {
		return nil
	}
	return &apiv1.CollectiveLag{Rank: lag.Rank, Collectives: lag.Collectives}
}
