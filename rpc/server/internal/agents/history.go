package agents

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// CheckHistory takes in the position of an agent that asked a follower.
func (s *Service) CheckHistory(ctx context.Context, request *peerv1.CheckHistoryRequest) (*peerv1.CheckHistoryResponse, error) {
	if !s.core.Replica.Leader().IsSelf {
		return nil, s.core.Translate(replica.ErrNotLeader)
	}
	if s.history != nil {
		if err := s.history.CheckHistory(ctx, request); err != nil {
			return nil, s.core.Translate(err)
		}
	}
	return &peerv1.CheckHistoryResponse{}, nil
}

// refuseOtherCluster refuses an agent whose position is in another cluster, or after a restore that replaced this controller.
// A controller without state cannot tell yet.
func (s *Service) refuseOtherCluster(view *fsm.View, position *logv1.Position) error {
	switch id := position.GetClusterId(); {
	case id == "" || id == view.ClusterID():
		return s.core.RefuseIfSuperseded(view, position.GetRestoredIncarnation())
	case view.ClusterID() == "":
		return s.core.RefuseAsBehind(context.DeadlineExceeded, "the cluster's first entry")
	}
	return rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonWrongCluster, "controller "+s.core.Self.GetName(), fmt.Sprintf(
		"controller %s belongs to cluster %s (id %s)", s.core.Self.GetName(), view.Configuration().GetClusterName(), view.ClusterID()))
}

// checkOnLeader has the leader judge a position that this controller has not reached.
func (s *Service) checkOnLeader(ctx context.Context, request *peerv1.CheckHistoryRequest) error {
	return s.core.OnLeader(ctx, "the position of node "+request.Node, s.core.MayRetry,
		func(ctx context.Context) error {
			_, err := s.CheckHistory(ctx, request)
			return err
		},
		func(ctx context.Context, leader core.PeerClient) error {
			_, err := leader.CheckHistory(ctx, request)
			return err
		})
}

// checkJoinHistory makes sure that a joining agent is of this cluster, and that the state has what the agent has seen. It returns
// the request to pass on, which a leader of any release understands.
func (s *Service) checkJoinHistory(ctx context.Context, request *nodev1.JoinRequest) (*nodev1.JoinRequest, error) {
	position := request.GetPosition()
	if position == nil {
		return request, nil
	}
	view := s.core.Replica.View()
	if err := s.refuseOtherCluster(view, position); err != nil {
		return nil, err
	}
	if !fsm.HasReached(view, position) {
		if err := s.checkOnLeader(ctx, &peerv1.CheckHistoryRequest{Node: request.Spec.GetName(), Seen: position}); err != nil {
			return nil, err
		}
	}
	request = proto.CloneOf(request)
	request.Position, request.HighestJobId = nil, max(request.HighestJobId, position.LastJobId)
	return request, nil
}

// withPosition adds the cluster's position to an admission.
func (s *Service) withPosition(ctx context.Context, response *nodev1.JoinResponse) (*nodev1.JoinResponse, error) {
	if response == nil || response.Again {
		return response, nil
	}
	ctx, cancel := context.WithTimeout(ctx, core.SilenceOfLeader)
	defer cancel()
	view, err := s.core.ViewAt(ctx, response.Revision)
	if err != nil {
		return nil, err
	}
	response.Position = fsm.PositionOf(view)
	s.core.SetPresentAddresses(response.Members)
	return response, nil
}

// viewForSync returns a view that has what the agent has seen. If there is none, this controller lags or the state went back in time:
// the agent is told to ask again, and the leader finds out which it is.
func (s *Service) viewForSync(ctx context.Context, request *nodev1.SyncRequest) (*fsm.View, error) {
	if err := s.refuseOtherCluster(s.core.Replica.View(), request.Position); err != nil {
		return nil, err
	}
	view, err := s.seen(ctx, request.Seen)
	if err == nil && fsm.HasReached(view, request.Position) {
		return view, nil
	}
	if position := s.positionOfSync(request); position != nil && s.checking.CompareAndSwap(false, true) {
		check := &peerv1.CheckHistoryRequest{Node: rpc.PrincipalOf(ctx).Name, Seen: position}
		s.core.Go(func() {
			defer s.checking.Store(false)
			ctx, cancel := context.WithTimeout(s.core.Lifetime, core.SilenceOfLeader)
			defer cancel()
			if err := s.checkOnLeader(ctx, check); err != nil {
				s.core.Log.Debug("could not check a node's log position", "node", check.Node, "error", err)
			}
		})
	}
	if err == nil {
		err = s.core.RefuseAsBehind(context.DeadlineExceeded, "what the node has seen")
	}
	return nil, err
}

// positionOfSync returns the newest position that a Sync shows. An older agent tells only a revision, which counts if the state knows
// the agent: otherwise it may be a revision of another cluster.
func (s *Service) positionOfSync(request *nodev1.SyncRequest) *logv1.Position {
	view := s.core.Replica.View()
	if request.Position != nil && !fsm.HasReached(view, request.Position) {
		return request.Position
	}
	if node := view.Node(request.Node); request.Position == nil && (node == nil || !proto.Equal(node.Instance, request.Instance)) {
		return nil
	}
	position := &logv1.Position{Revision: request.Seen}
	for _, attempt := range request.Actual {
		position.LastJobId = max(position.LastJobId, attempt.JobId)
	}
	return position
}
