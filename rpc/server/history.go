package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/planted"
	"github.com/muster-hpc/muster/fsm/replica"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
)

// History is the leader's part in noticing that the state went back in time. On a follower its methods return
// Config.ErrNotLeading.
type History interface {
	// CheckHistory compares an agent's position with the state, and begins a new incarnation if the state went back.
	CheckHistory(context.Context, *peerv1.CheckHistoryRequest) error
	// AwaitHistory returns when enough agents have confirmed the state for job ids to be given out.
	AwaitHistory(context.Context) error
}

// CheckHistory takes in the position of an agent that asked a follower.
func (s peerService) CheckHistory(ctx context.Context, request *peerv1.CheckHistoryRequest) (*peerv1.CheckHistoryResponse, error) {
	if !s.replica.Leader().IsSelf {
		return nil, s.translate(replica.ErrNotLeader)
	}
	if history, ok := s.control.(History); ok {
		if err := history.CheckHistory(ctx, request); err != nil {
			return nil, s.translate(err)
		}
	}
	return &peerv1.CheckHistoryResponse{}, nil
}

// refuseOtherCluster refuses an agent whose position is in another cluster, or after a restore that replaced this controller.
// A controller without state cannot tell yet.
func (s *Server) refuseOtherCluster(view *fsm.View, position *logv1.Position) error {
	switch id := position.GetClusterId(); {
	case id == "" || id == view.ClusterID():
		return s.refuseIfSuperseded(view, position.GetRestoredIncarnation())
	case view.ClusterID() == "":
		return s.behind(context.DeadlineExceeded, "the cluster's first entry")
	}
	return rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonWrongCluster, "controller "+s.self.GetName(), fmt.Sprintf(
		"controller %s belongs to cluster %s (id %s)", s.self.GetName(), view.Configuration().GetClusterName(), view.ClusterID()))
}

// checkOnLeader has the leader judge a position that this controller has not reached.
func (s *Server) checkOnLeader(ctx context.Context, request *peerv1.CheckHistoryRequest) error {
	return s.onLeader(ctx, "the position of node "+request.Node,
		func(err error) bool { return s.unsent(err) || unclear(err) },
		func(ctx context.Context) error {
			_, err := peerService{s}.CheckHistory(ctx, request)
			return err
		},
		func(ctx context.Context, leader leaderClient) error {
			_, err := leader.CheckHistory(ctx, request)
			if connect.CodeOf(err) == connect.CodeUnimplemented {
				return nil // the leader is older
			}
			return err
		})
}

// checkJoinHistory makes sure that a joining agent is of this cluster, and that the state has what the agent has seen. It returns
// the request to pass on, which a leader of any release understands.
func (s *Server) checkJoinHistory(ctx context.Context, request *nodev1.JoinRequest) (*nodev1.JoinRequest, error) {
	position := request.GetPosition()
	if position == nil {
		return request, nil
	}
	view := s.replica.View()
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
func (s *Server) withPosition(ctx context.Context, response *nodev1.JoinResponse) (*nodev1.JoinResponse, error) {
	if response == nil || response.Again {
		return response, nil
	}
	ctx, cancel := context.WithTimeout(ctx, silenceOfLeader)
	defer cancel()
	view, err := s.viewAt(ctx, response.Revision)
	if err != nil {
		return nil, err
	}
	response.Position = fsm.PositionOf(view)
	s.setPresentAddresses(response.Members)
	return response, nil
}

// viewForSync returns a view that has what the agent has seen. If there is none, this controller lags or the state went back in time:
// the agent is told to ask again, and the leader finds out which it is.
func (s *Server) viewForSync(ctx context.Context, request *nodev1.SyncRequest) (*fsm.View, error) {
	if err := s.refuseOtherCluster(s.replica.View(), request.Position); err != nil {
		return nil, err
	}
	view, err := s.seen(ctx, request.Seen)
	if err == nil && (planted.Active(s.faults.AnswerBelowSeen) || fsm.HasReached(view, request.Position)) {
		return view, nil
	}
	if position := s.positionOfSync(request); position != nil && s.checking.CompareAndSwap(false, true) {
		check := &peerv1.CheckHistoryRequest{Node: rpc.PrincipalOf(ctx).Name, Seen: position}
		s.background.Go(func() {
			defer s.checking.Store(false)
			ctx, cancel := context.WithTimeout(s.lifetime, silenceOfLeader)
			defer cancel()
			if err := s.checkOnLeader(ctx, check); err != nil {
				s.log.Debug("could not check a node's log position", "node", check.Node, "error", err)
			}
		})
	}
	if err == nil {
		err = s.behind(context.DeadlineExceeded, "what the node has seen")
	}
	return nil, err
}

// positionOfSync returns the newest position that a Sync shows. An older agent tells only a revision, which counts if the state knows
// the agent: otherwise it may be a revision of another cluster.
func (s *Server) positionOfSync(request *nodev1.SyncRequest) *logv1.Position {
	view := s.replica.View()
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
