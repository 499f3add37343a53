package faults

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// pathInterval is the pause between checks. TCP survives a silence that is much shorter.
	pathInterval = 5 * time.Second
	// pathReportInterval spaces the reports of a lasting fault. It is well below the 2 minutes for which a report explains a failure.
	pathReportInterval = 30 * time.Second
)

// WatchNetwork checks the paths to the watched peers of each attempt, because a fault may heal before the job fails of it.
func (r *Reporter) WatchNetwork(ctx context.Context) {
	reportedAt := map[workorder.Key]time.Duration{}
	for wake.Sleep(ctx, pathInterval) {
		maps.DeleteFunc(reportedAt, func(_ workorder.Key, at time.Duration) bool { return r.cfg.Now()-at >= pathReportInterval })
		orders := r.cfg.Orders()
		faults := make([]*apiv1.InfrastructureFault, len(orders))
		var checks sync.WaitGroup
		for i, order := range orders {
			if _, isReported := reportedAt[workorder.KeyOf(order)]; !isReported && len(order.GetWatchedPeers()) > 0 {
				checks.Go(func() { faults[i] = r.CheckPaths(ctx, order.GetWatchedPeers()) })
			}
		}
		checks.Wait()
		for i, fault := range faults {
			if key := workorder.KeyOf(orders[i]); fault != nil {
				reportedAt[key] = r.cfg.Now()
				r.Report(ctx, key, fault)
			}
		}
	}
}

// PeersToCheck returns the nodes to which the network is checked at a step's end; none unless a task has failed.
// order is the attempt's present one, or nil.
func (r *Reporter) PeersToCheck(order *nodev1.DesiredAttempt, step uint32, final *supervisorv1.StepState) []*nodev1.Peer {
	if first, _ := outcome.FindFirstFailed(final); first == nil || final.GetTimeLimit() || final.GetDeadline() {
		return nil
	}
	peers := order.GetWatchedPeers()
	if step != environ.BatchStep || len(peers) == 0 || order.GetJob().GetSpec().GetNoKill() {
		return peers
	}
	// The script may have reached the other nodes without a step, and failed before any of them has checked.
	names, _ := notation.Expand(order.GetNodeList()) // the controllers write lists that can be read
	return slices.Concat(peers, r.cfg.Peers.Named(names))
}

// CheckPaths returns the fault of the network between this node and some peers, or nil.
func (r *Reporter) CheckPaths(ctx context.Context, peers []*nodev1.Peer) *apiv1.InfrastructureFault {
	broken := r.paths.Check(ctx, peers)
	if broken == nil {
		return nil
	}
	message := fmt.Sprintf("node %s could not reach %s at %s", r.cfg.Node, broken.Node, broken.Address)
	if broken.IsRefused {
		return &apiv1.InfrastructureFault{
			Kind: apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_REFUSED, Peer: broken.Node,
			Message: message + " (connection refused); check that node and the firewalls between them",
		}
	}
	return &apiv1.InfrastructureFault{
		Kind: apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_SILENT, Message: message + "; check the network between them",
	}
}
