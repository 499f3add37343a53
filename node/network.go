package node

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// Two nodes of a job can lose each other and keep their leases, so the controllers see no fault while srun and MPI fail.

const (
	// pathInterval is the pause between checks. TCP survives a silence that is much shorter.
	pathInterval = 5 * time.Second
	// pathReportInterval spaces the reports of a lasting fault. It is well below the 2 minutes for which a report explains a failure.
	pathReportInterval = 30 * time.Second
)

// watchNetwork checks the paths to the watched peers of each attempt, because a fault may heal before the job fails of it.
func (a *Agent) watchNetwork(ctx context.Context) {
	reportedAt := map[attemptKey]time.Duration{}
	for wake.Sleep(ctx, pathInterval) {
		maps.DeleteFunc(reportedAt, func(_ attemptKey, at time.Duration) bool { return a.boot()-at >= pathReportInterval })
		a.mu.Lock()
		orders := slices.Clone(a.control.desired)
		a.mu.Unlock()
		faults := make([]*apiv1.InfrastructureFault, len(orders))
		var checks sync.WaitGroup
		for i, order := range orders {
			if _, isReported := reportedAt[keyOf(order.GetJob().GetId(), order.GetFence())]; !isReported && len(order.GetWatchedPeers()) > 0 {
				checks.Go(func() { faults[i] = a.checkPaths(ctx, order.GetWatchedPeers()) })
			}
		}
		checks.Wait()
		for i, fault := range faults {
			if key := keyOf(orders[i].GetJob().GetId(), orders[i].GetFence()); fault != nil {
				reportedAt[key] = a.boot()
				a.reportFault(ctx, key, fault)
			}
		}
	}
}

// peersToCheck returns the nodes to which the network is checked at a step's end; none unless a task has failed. a.mu is held.
func (a *Agent) peersToCheck(s *step) []*nodev1.Peer {
	if first, _ := firstFailed(s.final); first == nil || s.final.GetTimeLimit() || s.final.GetDeadline() {
		return nil
	}
	i := slices.IndexFunc(a.control.desired, func(order *nodev1.DesiredAttempt) bool {
		return keyOf(order.GetJob().GetId(), order.GetFence()) == s.key
	})
	if i < 0 {
		return nil
	}
	order := a.control.desired[i]
	peers := order.GetWatchedPeers()
	if s.id != environ.BatchStep || len(peers) == 0 || order.GetJob().GetSpec().GetNoKill() {
		return peers
	}
	// The script may have reached the other nodes without a step, and failed before any of them has checked.
	names, _ := notation.Expand(order.GetNodeList()) // the controllers write lists that can be read
	return slices.Concat(peers, a.peerBook.Named(names))
}

// checkPaths returns the fault of the network between this node and some peers, or nil. a.mu is not held.
func (a *Agent) checkPaths(ctx context.Context, peers []*nodev1.Peer) *apiv1.InfrastructureFault {
	broken := a.network.Check(ctx, peers)
	if broken == nil {
		return nil
	}
	message := fmt.Sprintf("node %s could not reach %s at %s", a.cfg.Spec.GetName(), broken.Node, broken.Address)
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

// attributeToNetwork is for controllers that accept no InfrastructureFault. It reports a failed batch script as a node failure if this
// node cannot reach another node of the job. a.mu is not held.
func (a *Agent) attributeToNetwork(ctx context.Context, s *step, report *logv1.TaskReport) {
	ended := report.GetStepEnded()
	isExplained := ended.GetTimeLimit() || ended.GetDeadline() || ended.GetGraceSignalled() || ended.GetStorageFault() != nil
	if s.id != environ.BatchStep || ended.GetFirstFailure() == nil || isExplained {
		return
	}
	a.mu.Lock()
	order, wasOrderedToEnd, wasDiagnosed := s.record.GetOrder(), s.end != nil, a.reportsFaults(s)
	a.mu.Unlock()
	if wasDiagnosed || wasOrderedToEnd || order.GetJob().GetSpec().GetNoKill() { // with --no-kill, the script deals with missing nodes
		return
	}
	nodes, err := notation.Expand(order.GetNodeList())
	if err != nil || len(nodes) < 2 {
		return
	}
	unreachable := a.peerBook.Unreachable(ctx, new(net.Dialer), nodes)
	if len(unreachable) == 0 || ctx.Err() != nil {
		return
	}
	notation.Sort(unreachable)
	ended.Deadline = true // controllers of every version take that for a hardware failure
	ended.Sentence = clip(fmt.Sprintf("the batch script failed while node %s could not reach %s; check the network between them",
		a.cfg.Spec.GetName(), notation.Fold(unreachable)))
}
