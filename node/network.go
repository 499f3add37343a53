package node

import (
	"context"
	"fmt"
	"net"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/node/environ"
)

// attributeToNetwork reports a failed batch script as a node failure if this node cannot reach another node of the job. Both may
// have their leases, so the controllers see no fault, while srun and MPI fail. a.mu is not held.
func (a *Agent) attributeToNetwork(ctx context.Context, s *step, report *logv1.TaskReport) {
	ended := report.GetStepEnded()
	isExplained := ended.GetTimeLimit() || ended.GetDeadline() || ended.GetGraceSignalled() || ended.GetStorageFault() != nil
	if s.id != environ.BatchStep || ended.GetFirstFailure() == nil || isExplained {
		return
	}
	a.mu.Lock()
	order, wasOrderedToEnd := s.record.GetOrder(), s.end != nil
	a.mu.Unlock()
	if wasOrderedToEnd || order.GetJob().GetSpec().GetNoKill() { // with --no-kill, the script deals with missing nodes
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
