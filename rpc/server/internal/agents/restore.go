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
	if sync.Inventory == nil || records.LastRestore(view) == nil {
		return
	}
	request := &peerv1.ReportInventoryRequest{Node: sync.Node, Inventory: sync.Inventory}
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
