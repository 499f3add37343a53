package agents

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/desired"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// inventoryTimeout bounds passing an inventory to the leader. The Sync waits for that, and the agent repeats the inventory.
const inventoryTimeout = 500 * time.Millisecond

// inventoryTaker is the leader's part in settling a restore. On a follower it returns server.Config.ErrNotLeading.
type inventoryTaker interface {
	ReportInventory(context.Context, *peerv1.ReportInventoryRequest) error
}

// ReportInventory takes in the inventory of a node that syncs with a follower.
func (s *Service) ReportInventory(ctx context.Context, request *peerv1.ReportInventoryRequest) (*peerv1.ReportInventoryResponse, error) {
	taker, ok := s.control.(inventoryTaker)
	if !ok || !s.core.Replica.Leader().IsSelf {
		return nil, s.core.Translate(replica.ErrNotLeader)
	}
	if err := intake.CheckKnown(request); err != nil { // parts of it go into the log
		return nil, err
	}
	if err := taker.ReportInventory(ctx, request); err != nil {
		return nil, s.core.Translate(err)
	}
	return &peerv1.ReportInventoryResponse{}, nil
}

// passInventory gives the leader the inventory in a Sync.
func (s *Service) passInventory(ctx context.Context, view *fsm.View, sync *nodev1.SyncRequest) {
	restore := records.LastRestore(view)
	if restore == nil {
		return
	}
	request := &peerv1.ReportInventoryRequest{Node: sync.Node, Inventory: sync.Inventory}
	if sync.Position == nil && restore.SettleTime == nil {
		request.Inventory = inventoryOfOldAgent(restore, sync.Actual)
	}
	if request.Inventory == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inventoryTimeout)
	defer cancel()
	err := s.core.OnLeader(ctx, "the inventory of a node", func(error) bool { return false },
		func(ctx context.Context) error {
			_, err := s.ReportInventory(ctx, request)
			return err
		},
		func(ctx context.Context, leader core.PeerClient) error {
			_, err := leader.ReportInventory(ctx, request)
			return err
		})
	if err != nil {
		s.core.Log.Debug("could not pass a node's inventory to the leader", "node", rpc.PrincipalOf(ctx).Name, "error", err)
	}
}

// inventoryOfOldAgent stands in for an agent that sends none. It names what runs, and says nothing of the past.
func inventoryOfOldAgent(restore *logv1.Restore, actual []*nodev1.ActualAttempt) *logv1.Inventory {
	inventory := &logv1.Inventory{Incarnation: restore.Incarnation}
	for _, a := range actual {
		if a.State == nodev1.WorkState_WORK_STATE_RUNNING || a.State == nodev1.WorkState_WORK_STATE_ENDING {
			inventory.Live = append(inventory.Live, &logv1.LiveAttempt{Attempt: &logv1.PastAttempt{JobId: a.JobId, Fence: a.Fence}})
		}
	}
	return inventory
}

// After a restore is settled, an agent keeps the work from before it that no order names, and reports it for adoption.

// endsOfLateWork returns the orders that end the work in a Sync's inventory which can never be adopted.
func (h *hold) endsOfLateWork(view *fsm.View) []*nodev1.DesiredAttempt {
	if h.request.Inventory == nil || records.LastRestore(view).GetSettleTime() == nil {
		return nil
	}
	orders := desired.Attempts(view, h.request.Node, h.service.gangs)
	var ends []*nodev1.DesiredAttempt
	for _, live := range h.request.Inventory.Live {
		attempt := live.GetAttempt()
		isOrdered := slices.ContainsFunc(orders, func(order *nodev1.DesiredAttempt) bool {
			return order.Job.GetId() == attempt.GetJobId() && proto.Equal(order.Fence, attempt.GetFence())
		})
		if obstacle := lateWorkObstacle(view, live); obstacle != "" && !isOrdered && live.Job != nil {
			ends = append(ends, &nodev1.DesiredAttempt{
				Job: live.Job, Fence: attempt.GetFence(), Want: nodev1.WorkState_WORK_STATE_ENDED, KillGraceS: view.Settings().GetKillGraceS(),
				EndSentence: "The controllers' state was restored, and this job cannot be adopted: " + obstacle + ".",
			})
		}
	}
	return ends
}

func lateWorkObstacle(view *fsm.View, live *logv1.LiveAttempt) string {
	if obstacle := restore.LateAdoptionObstacle(view, live.GetAttempt()); obstacle != "" {
		return obstacle
	}
	names, _ := notation.Expand(live.NodeList) // a malformed list names no node
	for _, name := range names {
		n := view.NodeByName(name)
		if n != nil && n.State != apiv1.NodeState_NODE_STATE_UP && !n.LostOnSilence && !pools.IsOff(n) {
			return "its node " + name + " is fenced"
		}
	}
	return ""
}

// confirmsEndOfLateWork reports whether a Sync may confirm an order of endsOfLateWork. The state knows no such order, so only a
// complete answer withdraws it.
func (h *hold) confirmsEndOfLateWork(view *fsm.View) bool {
	return slices.ContainsFunc(h.request.Reports, func(report *logv1.TaskReport) bool {
		return report.GetAttemptReaped() != nil && report.Fence.GetIncarnation() < records.LastRestore(view).GetIncarnation()
	})
}

// ordersEndingLostWork returns the orders for an agent that knows no positions, and so does not itself end the work that a rollback
// has lost: that work is ordered to end, and new work is left out until it is gone. It returns nil if the agent has no such work.
// The Sync that reports the last of it reaped still lists it, and is answered with the complete orders.
func (h *hold) ordersEndingLostWork(view *fsm.View) []*nodev1.DesiredAttempt {
	isEarlier := func(a *nodev1.ActualAttempt) bool { return a.Fence.GetIncarnation() < view.Incarnation() }
	if h.request.Position != nil || view.Incarnation() <= 1 || records.OpenRestore(view) != nil || !slices.ContainsFunc(h.request.Actual, isEarlier) {
		return nil
	}
	orders := desired.Attempts(view, h.request.Node, h.service.gangs)
	var ends []*nodev1.DesiredAttempt
	stillRuns := false
	for _, actual := range h.request.Actual {
		if !isEarlier(actual) || slices.ContainsFunc(orders, func(o *nodev1.DesiredAttempt) bool { return isOrderFor(o, actual) }) {
			continue
		}
		stillRuns = stillRuns || actual.State != nodev1.WorkState_WORK_STATE_ENDED
		ends = append(ends, &nodev1.DesiredAttempt{
			Job: &apiv1.Job{Id: actual.JobId}, Fence: actual.Fence, Want: nodev1.WorkState_WORK_STATE_ENDED,
			KillGraceS: view.Settings().GetKillGraceS(), EndSentence: "The controllers' state was rolled back and has no record of this job.",
		})
	}
	if len(ends) == 0 {
		return nil
	}
	if stillRuns {
		orders = slices.DeleteFunc(orders, func(o *nodev1.DesiredAttempt) bool {
			return !slices.ContainsFunc(h.request.Actual, func(a *nodev1.ActualAttempt) bool { return isOrderFor(o, a) })
		})
	}
	return append(orders, ends...)
}

func isOrderFor(order *nodev1.DesiredAttempt, actual *nodev1.ActualAttempt) bool {
	return order.Job.GetId() == actual.JobId && proto.Equal(order.Fence, actual.Fence)
}
